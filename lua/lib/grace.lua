--@include epoch.lua

-- Returns the reply that refuses an acquire during a grace period, or nil:
--
--   {"grace", ms}      the period lasts for that much longer
--   the error NOEPOCH  see epoch.lua
--
-- That also refuses a token which holds the key, and a handover: the key may
-- come from an old snapshot, or from a release that knows nothing of the period.
local function grace_period_refusal(epoch_key, grace_ms)
  local age_ms, failure = epoch_age_ms(epoch_key)
  if age_ms and age_ms < grace_ms then
    return {'grace', grace_ms - age_ms}
  end
  return failure
end
