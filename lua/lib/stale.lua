--@include fence.lua

-- Reports whether highest_key has recorded a higher fence. An equal one is not
-- stale, because a holder may read and write many times.
local function is_stale(fence, highest_key)
  local highest = redis.call('GET', highest_key)
  return highest and fence_less(fence, highest)
end
