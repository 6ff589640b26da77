-- Acquires a free lock without queueing, or takes one over in a handover.
--
-- Keys:
--   1  lock
--   2  fence counter; only with fencing
-- Arguments:
--   1  token
--   2  TTL in ms
--   3  owner suffix (see lib/value.lua), or ""
--   4  how many fences to reserve; optional without fencing
--   5  fence mode, "counter" or "clock"; optional without fencing
--   6  the token that hands the lock over; only in a handover
-- Replies:
--   fence           acquired; the last fence reserved, "0" without fencing
--   {fence}         the token already held the lock; the current counter
--   {PTTL, holder}  held by another token, or the handover is no longer on
--                   offer; for holder, see lib/holder.lua
-- Retry:
--   A retry finds its own token, and only raises a TTL that is too short.

local lock_key, counter_key = KEYS[1], KEYS[2]
local token, ttl_ms, owner_suffix = ARGV[1], ARGV[2], ARGV[3]
local fence_count, fence_mode, handover_token = ARGV[4], ARGV[5], ARGV[6]

--@include lib/counter.lua
--@include lib/value.lua

local value = redis.call('GET', lock_key)
local available = not value
if handover_token then
  available = is_held_by(value, handover_token)
end

if available then
  -- The counter rises first. If it cannot, no lock is taken; if SET fails, the
  -- reserved fences are merely skipped.
  local fence = counter_key and reserve_fences(counter_key, fence_count, fence_mode) or NO_FENCE
  redis.call('SET', lock_key, token .. owner_suffix, 'PX', ttl_ms)
  return fence
end

-- Lua creates a script's functions on every run. These are included here so
-- that a free lock does not pay for them.
--@include lib/holder.lua
--@include lib/replica.lua
--@include lib/ttl.lua

if is_held_by(value, token) then
  raise_ttl(lock_key, ttl_ms, ARGV.must_write)
  if not counter_key then
    return {NO_FENCE}
  end
  return {redis.call('GET', counter_key) or reserve_fences(counter_key, fence_count, fence_mode)}
end

if fence_mode == 'clock' then
  require_time() -- fail now, not after the wait
end
local holder = describe_holder(value or '')
return replica_error(lock_key, value) or {redis.call('PTTL', lock_key), holder}
