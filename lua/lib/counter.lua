-- The fence counter, which holds the highest fence reserved so far.

--@include fence.lua
--@include time.lua
--@include ../storage/counter.lua

local NO_FENCE = '0'

-- Reserves count fences and returns the last. All are above floor, if that is
-- given. If mode is "clock", none is below the server's time in microseconds.
local function reserve_fences(lock, counter_key, count, mode, floor)
  floor = floor or NO_FENCE
  if mode == 'clock' then
    local clock_floor = string.format('%.0f', require_time('clock fencing') - 1)
    if fence_less(floor, clock_floor) then
      floor = clock_floor
    end
  end
  if floor ~= NO_FENCE and fence_less(redis.call('GET', counter_key) or NO_FENCE, floor) then
    redis.call('SET', counter_key, floor)
  end
  return add_fences(lock, counter_key, count)
end
