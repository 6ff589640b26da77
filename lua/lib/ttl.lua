-- Raises the lock's TTL to ttl_ms. It never lowers it, so a delayed command
-- cannot shorten a lease. With must_write (see ../replicated.lua), it writes
-- even if the TTL is long enough.
local function raise_ttl(lock_key, ttl_ms, must_write)
  local left_ms = redis.call('PTTL', lock_key)
  if left_ms < tonumber(ttl_ms) then
    redis.call('PEXPIRE', lock_key, ttl_ms)
  elseif must_write then
    redis.call('PEXPIRE', lock_key, left_ms)
  end
end
