-- Reads a value and records the fence, unless a newer one has been seen, for Fence.Get.
--
-- Keys:
--   1  the value
--   2  the highest fence seen
-- Arguments:
--   1  fence
-- Replies:
--   a string  the value
--   1         there is no value; not nil, which a client's hook can also produce
--   0         the fence is stale
-- Retry:
--   A retry reads the value again, unless its fence is stale by then.

local value_key, highest_key = KEYS[1], KEYS[2]
local fence = ARGV[1]

--@include lib/stale.lua

if is_stale(fence, highest_key) then
  return 0
end
-- The read fails on a key of another type, and Redis would not undo an earlier write.
local value = redis.call('GET', value_key)
-- An equal fence is written too, so that a replica refuses instead of serving an old value.
redis.call('SET', highest_key, fence)
return value or 1
