-- Writing a lock key again that the server may have lost, before its holder's
-- renewal or release. That is allowed only during a grace period, in which no
-- other token can have acquired the lock. One may have held it before the period,
-- after an eviction, so a restore does not prove exclusion. Semaphores have no
-- grace period.
--
-- Both functions return the error NOEPOCH (see epoch.lua), or nil.

--@include epoch.lua

-- Restores a missing key, or one with an outdated token. A renewal that arrives
-- after the release may block the lock for a TTL, but displaces no lease that
-- outlasts the period.
local function restore_for_renewal(lock_key, epoch_key, grace_ms, token, ttl_ms, owner_suffix)
  local age_ms, failure = epoch_age_ms(epoch_key)
  if failure then
    return failure
  end
  local value = redis.call('GET', lock_key)
  local available = not value
  if value and string.sub(value, 1, #token) ~= token then
    -- An old snapshot or a lagging replica may have an earlier holder's token.
    -- If that expires within a TTL of the epoch's start, the period outlasts it.
    -- grace_ms is no safe bound here, because other clients may use a shorter one.
    local left_ms = redis.call('PTTL', lock_key)
    available = left_ms >= 0 and age_ms + left_ms < tonumber(ttl_ms)
  end
  if available and age_ms < grace_ms then
    redis.call('SET', lock_key, token .. owner_suffix, 'PX', ttl_ms)
  end
  return nil
end

-- Restores only a missing key. If a release runs twice, it finds the next
-- holder's token, and a client without a grace period may be using that.
local function restore_for_release(lock_key, epoch_key, grace_ms, token, ttl_ms)
  local age_ms, failure = epoch_age_ms(epoch_key)
  if age_ms and age_ms < grace_ms and not redis.call('GET', lock_key) then
    redis.call('SET', lock_key, token, 'PX', ttl_ms)
  end
  return failure
end
