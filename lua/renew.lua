-- Renews a lease.
--
-- Keys:
--   1  lock
-- Arguments:
--   1  token
--   2  TTL in ms
-- Replies:
--   1                   renewed
--   0                   the key is gone or has another token
--   {"broken", reason}  the lock was broken
-- Retry:
--   A retry, however late, never shortens the TTL, and does nothing once the
--   token is gone.

local lock_key = KEYS[1]
local token, ttl_ms = ARGV[1], ARGV[2]

--@include lib/renewal.lua
--@include lib/ttl.lua
--@include lib/value.lua

local value = redis.call('GET', lock_key)
if not is_held_by(value, token) then
  return renewal_failure(lock_key, value, token)
end
raise_ttl(lock_key, ttl_ms, ARGV.must_write)
return 1
