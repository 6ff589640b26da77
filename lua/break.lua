-- Ends a lease without its holder. Only the value changes, so that renewals no
-- longer match and a release still does. The key lasts as long as it would
-- without renewals, so nobody acquires it before the holder must have stopped.
--
-- Keys:
--   1  lock
-- Arguments:
--   1  the holder's token
--   2  reason
-- Replies:
--   1  broken, now or earlier
--   0  the key is gone or has another token
-- Retry:
--   A retry, however late, changes nothing: the token is marked or gone.

local lock_key = KEYS[1]
local token, reason = ARGV[1], ARGV[2]

--@include lib/replica.lua
--@include lib/value.lua

local value = redis.call('GET', lock_key)
if is_held_by(value, token) then
  local owner_suffix = string.sub(value, #token + 1)
  local ttl_ms = redis.call('PTTL', lock_key) + 1
  if ttl_ms > 0 then
    -- A server that is out of memory accepts SET only after another write.
    redis.call('PEXPIRE', lock_key, ttl_ms)
  end
  redis.call('SET', lock_key, token .. MARK_BROKEN .. owner_suffix .. '\n' .. reason, 'PX', ttl_ms)
  return 1
end
if has_mark(value, token, MARK_BROKEN) then
  return 1
end
return replica_error(lock_key, value) or 0
