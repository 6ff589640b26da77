-- Raises the lock's TTL to ttl_ms. It never lowers it, so a delayed command
-- cannot shorten a lease.
local function raise_ttl(lock_key, ttl_ms)
  if redis.call('PTTL', lock_key) < tonumber(ttl_ms) then
    redis.call('PEXPIRE', lock_key, ttl_ms)
  end
end
