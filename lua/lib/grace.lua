-- A client with a grace period follows these rules:
--
--   - Pass the epoch key and the period to every call of acquire.lua and enter.lua.
--     Never acquire with SET NX.
--   - If a renewal or a release replies 0 before your deadline, repeat it with the
--     optional key and arguments that restore the lock key. Semaphores and
--     read-write locks restore nothing, so there the lease is lost.
--   - Never rely on a lease for longer than the period. An acquire may write its
--     key for longer, but a renewal must not.
--
-- A client that requires replicas sends WAIT after each acquire and each renewal, on
-- the same connection. If WAIT reports too few replicas, it ignores that renewal, or
-- releases the token that it has just acquired.
--
-- A client that requires a majority does both, and waits for half the number of
-- servers, rounded down. It also passes the majority key and the number of servers.
--
-- A release checks neither the epoch nor the replicas. So a client with any of these
-- features must confirm every grant message with enter.lua.

--@include epoch.lua

-- Returns the reply that refuses an acquire during a grace period, or nil:
--
--   {"grace", ms}      the period lasts for that much longer
--   "no majority"      the period has not begun; see majority.lua
--   the error NOEPOCH  see epoch.lua
--
-- Each client compares the epoch's age with its own period.
--
-- The period also refuses a token which holds the key, and a handover: the key may
-- come from an old snapshot, or from a release that knows nothing of the period.
local function grace_period_refusal(epoch_key, grace_ms, majority)
  local epoch, failure = current_epoch(epoch_key, majority)
  if failure then
    return failure
  end
  local age_ms = epoch.period_age_ms
  if not age_ms then
    return 'no majority'
  elseif age_ms < grace_ms then
    return {'grace', grace_ms - age_ms}
  end
  return nil
end
