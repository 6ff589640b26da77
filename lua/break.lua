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
--@include storage/lock.lua

local lock, value = open_lock(lock_key, token)
if is_held_by(value, token) then
  local owner_suffix = string.sub(value, #token + 1)
  local ttl_ms = string.format('%.0f', lock_ttl_ms(lock) + 1)
  if ttl_ms ~= '0' then
    -- A server that is out of memory accepts the value only after another write.
    expire_lock(lock, ttl_ms)
  end
  write_lock(lock, token .. MARK_BROKEN .. owner_suffix .. '\n' .. reason, ttl_ms)
  return 1
end
if has_mark(value, token, MARK_BROKEN) then
  return 1
end
return replica_error(lock, value) or 0
