-- Runs before acquire.lua or enter.lua, and refuses them during a grace period.
-- That includes a token which holds the key, and a handover: the key may come
-- from an old snapshot, or from a release that knows nothing of the period.
--
-- Keys:
--   those of the script, then the epoch key (see lib/epoch.lua)
-- Arguments:
--   those of the script, then the grace period in ms
-- Replies:
--   {"grace", ms}  the period lasts for that much longer
--   otherwise those of the script, or the error NOEPOCH
-- Retry:
--   As safe as the script. An epoch begins only once.

do
--@include lib/epoch.lua

  local epoch_key, grace_ms = table.remove(KEYS), tonumber(table.remove(ARGV))

  local age_ms, failure = epoch_age_ms(epoch_key)
  if failure then
    return failure
  elseif age_ms < grace_ms then
    return {'grace', grace_ms - age_ms}
  end
end
