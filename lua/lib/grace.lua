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
