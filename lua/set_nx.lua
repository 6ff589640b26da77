-- Acquires a free lock with SET NX PX, unless the server has just restarted.
--
-- Keys:
--   1  lock
-- Arguments:
--   1  token, with any owner suffix (see lib/value.lua)
--   2  TTL in ms
--   3  restart check (see lib/restart.lua)
-- Replies:
--   1       acquired
--   0       the key exists
--   a list  refused; see lib/restart.lua
-- Retry:
--   A retry changes nothing, but returns 0 even if the key has its own token. To
--   learn the outcome, run acquire.lua instead.

local lock_key = KEYS[1]
local value, ttl_ms, restart_check = ARGV[1], ARGV[2], ARGV[3]

--@include lib/restart.lua

-- The check comes second, so that a held lock seldom pays for it.
if not redis.call('SET', lock_key, value, 'PX', ttl_ms, 'NX') then
  return restart_refusal(restart_check, 0) or 0
end
local refusal = restart_refusal(restart_check)
if refusal then
  redis.call('DEL', lock_key)
  return refusal
end
return 1
