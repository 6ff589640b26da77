-- Renews a permit. Unlike lua/renew.lua, it never restores a lost one.
--
-- A new primary may have missed the holder's grant, and still have its queue
-- entry. A release there can then grant the same token another permit, while the
-- holder's own passes to someone else. So a holder that knows its index sends it.
--
-- Keys:
--   1  the semaphore's hash
-- Arguments:
--   1  token
--   2  TTL in ms
--   3  the permit's index; only with fencing and a grace period
-- Replies:
--   as for lua/renew.lua; 0 also if the token has another permit
-- Retry:
--   A retry, however late, never shortens the TTL, and does nothing once the
--   token is gone.

local semaphore_key = KEYS[1]
local token, ttl_ms, index = ARGV[1], ARGV[2], tonumber(ARGV[3])

--@include lib/renewal.lua
--@include lib/ttl.lua
--@include lib/value.lua
--@include storage/lock.lua

local sem, value = open_lock(semaphore_key, token)
if not is_held_by(value, token) or (index and index ~= sem.current.index) then
  return renewal_failure(sem, value, token)
end
raise_ttl(sem, ttl_ms)
return 1
