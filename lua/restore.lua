-- Runs before a holder's renewal or release, and writes the lock key again if
-- the server may have lost it. That is allowed only during a grace period, in
-- which no other token can have acquired the lock.
--
-- Keys:
--   those of the script, then the epoch key (see lib/epoch.lua)
-- Arguments:
--   those of the script, of which the first is the token; then the TTL in ms,
--   the owner suffix (see lib/value.lua), "renew" or "release", and the grace
--   period in ms
-- Replies:
--   those of the script, or the error NOEPOCH
-- Retry:
--   A retry finds its own token. One that arrives after the release may block
--   the lock for a TTL, but displaces no lease that outlasts the period.

do
--@include lib/epoch.lua

  local lock_key, token = KEYS[1], ARGV[1]
  local epoch_key, grace_ms = table.remove(KEYS), tonumber(table.remove(ARGV))
  local renews = table.remove(ARGV) == 'renew'
  local owner_suffix = table.remove(ARGV)
  local ttl_ms = table.remove(ARGV)

  local age_ms, failure = epoch_age_ms(epoch_key)
  if failure then
    return failure
  end

  local value = redis.call('GET', lock_key)
  local available = not value
  -- A release replaces no token. If it runs twice, it finds the next holder's,
  -- and a client without a grace period may be using that.
  if renews and value and string.sub(value, 1, #token) ~= token then
    -- An old snapshot or a lagging replica may have an earlier holder's token.
    -- If that expires within a TTL of the epoch's start, the period outlasts it.
    -- grace_ms is no safe bound here, because other clients may use a shorter one.
    local left_ms = redis.call('PTTL', lock_key)
    available = left_ms >= 0 and age_ms + left_ms < tonumber(ttl_ms)
  end
  if available and age_ms < grace_ms then
    redis.call('SET', lock_key, token .. owner_suffix, 'PX', ttl_ms)
  end
end
