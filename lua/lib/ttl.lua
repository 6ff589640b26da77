-- Raises the lock's TTL to ttl_ms. It never lowers it, so a delayed command
-- cannot shorten a lease.
--
-- It writes even if the TTL is long enough. WAIT covers only the writes of its
-- own connection, and the key may have been written on another.
local function raise_ttl(lock_key, ttl_ms)
  local left_ms = redis.call('PTTL', lock_key)
  redis.call('PEXPIRE', lock_key, left_ms < tonumber(ttl_ms) and ttl_ms or left_ms)
end
