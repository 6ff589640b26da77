--@include counter.lua
--@include ttl.lua
--@include ../storage/counter.lua

-- Serves an acquire whose token already holds the lock, after a retry or a
-- grant. It raises the TTL, and returns the reply {fence} of acquire.lua. Fences
-- are reserved only if the holder has none.
local function reacquire(lock, ttl_ms, counter_key, fence_count, fence_mode)
  raise_ttl(lock, ttl_ms)
  if fence_mode == '' then
    return {NO_FENCE}
  end
  local fence = holder_fence(lock, counter_key)
  return {fence or reserve_fences(lock, counter_key, fence_count, fence_mode)}
end
