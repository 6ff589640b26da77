-- Acquires a free lock without queueing, or takes one over in a handover.
--
-- Keys:
--   1     lock
--   2     fence counter; only with fencing
--   then  epoch key; only with a grace period
--   then  majority key; only with a majority
-- Arguments, optional from 4 on:
--   1   token
--   2   TTL in ms
--   3   owner suffix (see lib/value.lua), or ""
--   4   how many fences to reserve
--   5   fence mode: "counter", "clock" or ""
--   6   the token that hands the lock over, or ""
--   7   restart check (see lib/restart.lua), or ""; a handover ignores it
--   8   grace period in ms, or 0
--   9   the number of permits; required for a semaphore
--   10  1 if that number must be 1 even after a Resize, else 0
--   11  with a majority: the number of servers (see lib/majority.lua)
-- Replies:
--   fence           acquired; the last fence reserved, "0" without fencing
--   {fence}         the token already held the lock; the holder's last fence
--   {PTTL, holder}  held by another token, or the handover is no longer on
--                   offer; for holder, see lib/holder.lua
--   {"grace", ms}   refused; see lib/grace.lua
--   "no majority"   refused; see lib/grace.lua
--   another list    refused; see lib/restart.lua
--   the error "PLACES are <n> now, and not <m>", from a semaphore
-- Retry:
--   A retry finds its own token, and only raises a TTL that is too short.

local token, ttl_ms, owner_suffix = ARGV[1], ARGV[2], ARGV[3]
local fence_count, fence_mode = ARGV[4], ARGV[5] or ''
local handover_token = ARGV[6] ~= '' and ARGV[6]
local restart_check = not handover_token and ARGV[7] ~= '' and ARGV[7]
local grace_ms, permits, exclusive = tonumber(ARGV[8]) or 0, tonumber(ARGV[9]), ARGV[10] == '1'

local lock_key = KEYS[1]
local counter_key = fence_mode ~= '' and KEYS[2]
local majority = ARGV[11] and {key = KEYS[#KEYS], servers = tonumber(ARGV[11])}
local epoch_key = grace_ms > 0 and KEYS[majority and #KEYS - 1 or #KEYS]

--@include lib/counter.lua
--@include lib/value.lua
--@include storage/lock.lua

if grace_ms > 0 then
--@include lib/grace.lua
  local refusal = grace_period_refusal(epoch_key, grace_ms, majority)
  if refusal then
    return refusal
  end
end

local lock, value, refusal = open_lock(lock_key, token, handover_token, permits, exclusive)
if refusal then
  return refusal
end

--@include lib/restart.lua

-- Another holder's key is reported as usual, so that a job which has run is not tried again.
if restart_check and (not value or is_held_by(value, token)) then
  refusal = restart_refusal(restart_check)
  if refusal then
    return refusal
  end
end

local available = not value
if handover_token then
  available = is_held_by(value, handover_token)
end

if available then
  if handover_token then
--@include lib/memory.lua
    allow_writes(lock)
  end
  -- The counter rises first. If it cannot, no lock is taken; if the write fails,
  -- the reserved fences are merely skipped.
  local fence = counter_key and reserve_fences(lock, counter_key, fence_count, fence_mode)
  write_lock(lock, token .. owner_suffix, ttl_ms)
  return fence or NO_FENCE
end

-- Lua creates a script's functions on every run. These are included here so
-- that a free lock does not pay for them.
--@include lib/holder.lua
--@include lib/replica.lua
--@include lib/time.lua

if is_held_by(value, token) then
--@include lib/reacquire.lua
  return reacquire(lock, ttl_ms, counter_key, fence_count, fence_mode)
end

if fence_mode == 'clock' then
  require_time('clock fencing') -- fail now, not after the wait
end
local held = {lock_ttl_ms(lock), (describe_holder(value or ''))}
return replica_error(lock, value) or restart_check and restart_refusal(restart_check, held) or held
