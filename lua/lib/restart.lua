-- A server that has restarted may have lost locks, so it grants none until their
-- leases have ended. A client follows these rules:
--
--   - Pass the check to every call of set_nx.lua, acquire.lua and enter.lua. Never
--     acquire with a plain SET NX.
--   - Most releases do not check, and can grant the lock to an entry from a snapshot.
--     So confirm a grant message with enter.lua, unless your last check found your
--     entry, and your subscription has not been interrupted since you sent it.
--   - Once enter.lua has passed the check, you may report that in argument 9, until
--     your subscription is interrupted. It then checks only before it grants the lock.
--   - On a semaphore with fences, pass the check to pass.lua too, which then grants
--     no permit during the pause.
--   - If your TTL is longer than the pause, renew at least every 20 s.
--
-- The check is one argument:
--
--   <pause> <age> <run ID>
--
--   pause   the client's TTL in ms, but at most 30000
--   age     for how many ms the client has existed
--   run ID  a run_id that the client has known for longer than the pause, or
--           nothing; this ends the pause on a server whose uptime stands still
--
-- The pause refuses even a token that has the key, because a snapshot can bring
-- back a token that was released, or a release can have granted it. A handover is
-- not checked, so tickets and claims outlast a clean restart.

-- Returns the reply that refuses an acquire, or nil:
--
--   {"restart", ms, run ID}  the pause lasts for that much longer
--   {"no uptime", reason}    INFO is unusable; repeat without the check
local function restart_refusal(check)
  local info = redis.pcall('INFO', 'server')
  local _, field_end = string.find(info.err or info, 'uptime_in_seconds:', 1, true)
  local uptime_s = field_end and tonumber(string.match(info, '^%-?%d+', field_end + 1))
  if not uptime_s then
    return {'no uptime', info.err or 'INFO has no uptime_in_seconds'}
  end
  -- A clock that was set back can keep the uptime negative for hours.
  if uptime_s < 0 or (uptime_s - 1) * 1000 >= tonumber(string.match(check, '^%d+')) then
    return nil
  end
--@include pause.lua
  return pause_refusal(check, info, uptime_s)
end
