-- A server that has just started may have lost locks, so it grants none until their
-- leases have ended. The script reports such a server, and the client times the pause.
-- A client follows these rules:
--
--   - Pass the check to every call of set_nx.lua, acquire.lua and enter.lua. Never
--     acquire with a plain SET NX.
--   - After a report, wait until the pause has ended, and then repeat the call with the
--     report's run ID in the check. There is no pause if the server has loaded "all".
--   - Count the pause from the server's start. But count it from the first report if the
--     server has loaded "nothing", you are older than it, and a call that you sent after
--     its start has been checked by another server, which it has therefore replaced.
--     A Cluster has several servers anyway, so there, always count from the start.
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
--   <pause> <age> <when> <run ID> <run ID> ...
--
--   pause   the client's TTL in ms, but at most 30000
--   age     for how many ms the client has existed; or 999999, which exceeds every uptime
--           that is reported, if its servers may be on another machine
--   when    "grant" to check before a grant, or "always" to check on a held lock too
--   run ID  a run_id whose pause has ended; there may be none
--
-- The pause refuses even a token that has the key, because a snapshot can bring
-- back a token that was released, or a release can have granted it. A handover is
-- not checked, so tickets and claims outlast a clean restart.

-- Returns the reply that refuses an acquire, or nil. held is nil before a grant, and
-- otherwise the script's usual reply for a held lock.
--
--   {"restart", ms, run ID, loaded, held}  the report:
--     ms      what is left of a pause that counts from the start; it may be negative
--     loaded  "nothing", "snapshot" or "all"; see loaded.lua
--   {"no uptime", reason}                  INFO is unusable; repeat without the check
local function restart_refusal(check, held)
  -- A replacement has two minutes to take over, and then needs the longest pause.
  local YOUNG_S = 150
  local RUN_ID_LEN = 40

  if held and not string.find(check, 'always', 1, true) then
    return nil
  end
  local info = redis.pcall('INFO', 'server')
  -- Most calls on a young server name its run ID. pause.lua would find that too, whatever
  -- the ID's length, but this shortcut takes a seventh off the script's cost.
  if #check > RUN_ID_LEN then
    local _, label_end = string.find(info.err or info, '\nrun_id:', 1, true)
    local run_id = label_end and string.sub(info, label_end + 1, label_end + RUN_ID_LEN)
    if run_id and string.find(check, run_id, 1, true) then
      return nil
    end
  end
  local _, field_end = string.find(info.err or info, 'uptime_in_seconds:', 1, true)
  local uptime_s = field_end and tonumber(string.match(info, '^%-?%d+', field_end + 1))
  if not uptime_s then
    return {'no uptime', info.err or 'INFO has no uptime_in_seconds'}
  end
  -- A clock that was set back can keep the uptime negative for hours. One that is set
  -- back soon after the start can cause a pause although nothing was lost.
  if uptime_s < 0 or uptime_s > YOUNG_S then
    return nil
  end
--@include pause.lua
  return pause_report(check, info, uptime_s, held)
end
