-- Raises a fence counter, for RaiseFence.
--
-- Keys:
--   1  fence counter
-- Arguments:
--   1  the counter's minimum
-- Replies:
--   1
-- Retry:
--   A retry changes nothing, because the counter is never lowered.

local counter_key = KEYS[1]
local minimum = ARGV[1]

--@include lib/fence.lua

if fence_less(redis.call('GET', counter_key) or '0', minimum) then
  redis.call('SET', counter_key, minimum)
end
return 1
