--@include ../storage/lock.lua

-- Raises the lock's TTL to ttl_ms. It never lowers it, so a delayed command
-- cannot shorten a lease.
--
-- It writes even if the TTL is long enough. A WAIT that follows covers only the
-- writes of its own connection, and the key may come from an earlier attempt or
-- from another client's release.
local function raise_ttl(lock, ttl_ms)
  local left_ms = lock_ttl_ms(lock)
  if left_ms > tonumber(ttl_ms) then
    ttl_ms = string.format('%.0f', left_ms)
  end
  expire_lock(lock, ttl_ms)
end
