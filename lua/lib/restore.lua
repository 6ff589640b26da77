-- Writing a lock key again that the server may have lost, before its holder's
-- renewal or release. That is allowed only during a grace period, in which no
-- other token can have acquired the lock. One may have held it before the period,
-- after an eviction, so a restore does not prove exclusion. Semaphores and
-- read-write locks restore nothing.
--
-- The first result of both restores is the error NOEPOCH (see epoch.lua), or nil.

--@include epoch.lua

-- A period that still waits for a majority grants no lock either.
local function may_restore(epoch, grace_ms)
  return not epoch.period_age_ms or epoch.period_age_ms < grace_ms
end

-- An old snapshot or a lagging replica may have an earlier holder's token. If that
-- expires within a TTL of the epoch's start, the period outlasts it. The end of our
-- period is no safe bound, because another client's may end sooner.
local function is_outdated(lock_key, value, epoch, token, ttl_ms)
  if string.sub(value, 1, #token) == token then
    return false
  end
  local left_ms = redis.call('PTTL', lock_key)
  return left_ms >= 0 and epoch.age_ms + left_ms < tonumber(ttl_ms)
end

-- Restores a missing key, or one with an outdated token. A renewal that arrives
-- after the release may block the lock for a TTL, but displaces no lease that
-- outlasts the period.
local function restore_for_renewal(
    lock_key, epoch_key, grace_ms, majority, token, ttl_ms, owner_suffix)
  local epoch, failure = current_epoch(epoch_key, majority)
  if failure then
    return failure
  end
  local value = redis.call('GET', lock_key)
  local available = not value or is_outdated(lock_key, value, epoch, token, ttl_ms)
  if available and may_restore(epoch, grace_ms) then
    redis.call('SET', lock_key, token .. owner_suffix, 'PX', ttl_ms)
  end
  return nil
end

-- Restores only a missing key. If a release runs twice, it finds the next
-- holder's token, and a client without a grace period may be using that.
--
-- With a majority, the old primary grants locks that the new one never sees, so a
-- holder often finds an outdated token. The second result is then true, and the
-- release succeeds without a write. Like a restore, that does not prove exclusion.
local function restore_for_release(lock_key, epoch_key, grace_ms, majority, token, ttl_ms)
  local epoch, failure = current_epoch(epoch_key, majority)
  if failure or not may_restore(epoch, grace_ms) then
    return failure
  end
  local value = redis.call('GET', lock_key)
  if not value then
    redis.call('SET', lock_key, token, 'PX', ttl_ms)
  end
  return nil, majority and value and is_outdated(lock_key, value, epoch, token, ttl_ms)
end
