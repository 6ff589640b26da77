-- All permits share one fence counter. The last three digits of a fence are its
-- permit's index.

--@include ../lib/permits.lua

-- Advances the counter by count fences that end in the index of the permit that
-- is about to be written, and returns the last. It skips no such fence, because
-- each would put a clock fence another millisecond ahead of the clock.
local function add_fences(sem, counter_key, count)
  local FENCE_STEP = 1000

  local last = redis.call('GET', counter_key) or '0'
  local index, last_index = choose_index(sem), tonumber(string.sub(last, -INDEX_DIGITS))
  local steps = index > last_index and count - 1 or count
  local increment = steps * FENCE_STEP + index - last_index
  redis.call('INCRBY', counter_key, string.format('%.0f', increment))
  sem.new_fence = redis.call('GET', counter_key)
  return sem.new_fence
end

-- Returns the current permit's own fence, or false, because other holders may
-- have advanced the counter since. Without a permit it returns the counter.
local function holder_fence(sem, counter_key)
  if sem.current then
    return sem.current.fence ~= '0' and sem.current.fence
  end
  return redis.call('GET', counter_key)
end
