-- Writes a value unless a newer fence has been seen, for Fence.Set.
--
-- Keys:
--   1  the value
--   2  the highest fence seen
-- Arguments:
--   1  fence
--   2  value
-- Replies:
--   1  written
--   0  the fence is stale
-- Retry:
--   A retry writes the same value again, unless its fence is stale by then.

local value_key, highest_key = KEYS[1], KEYS[2]
local fence, value = ARGV[1], ARGV[2]

--@include lib/stale.lua

if is_stale(fence, highest_key) then
  return 0
end
redis.call('SET', highest_key, fence)
redis.call('SET', value_key, value)
return 1
