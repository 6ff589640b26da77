--@include ../storage/lock.lua

-- Sets the lock's TTL to what it is, unless it has none. A server that is out of
-- memory accepts that write, and then every later one of the same script.
local function allow_writes(lock)
  local left_ms = lock_ttl_ms(lock)
  if left_ms > 0 then
    expire_lock(lock, string.format('%.0f', left_ms))
  end
end
