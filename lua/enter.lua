-- Acquires a lock, or joins its wait queue.
--
-- Keys:
--   1     lock
--   2     wait queue
--   3     fence counter; with fencing, or after "need counter"
--   then  epoch key; only with a grace period
--   then  majority key; only with a majority
-- Arguments, optional from 9 on:
--   1   token
--   2   TTL in ms
--   3   the caller's queue entry (see lib/queue.lua)
--   4   "new" to enqueue the entry, "again" to check on it
--   5   fence mode: "counter", "clock" or ""
--   6   how many fences to reserve
--   7   queue-unaware clients: "listen", "poll" or "" (see lib/fairness.lua)
--   8   owner suffix (see lib/value.lua), or ""
--   9   1 if a waiter need not repeat the restart check (see lib/restart.lua), else 0
--   10  restart check, or ""
--   11  grace period in ms, or 0
--   12  the number of permits; required for a semaphore
--   13  1 if that number must be 1 even after a Resize, else 0
--   14  with a majority: the number of servers (see lib/majority.lua)
-- Replies:
--   fence           acquired; the last fence reserved, "0" without fencing
--   {fence}         the token already held the lock; the holder's last fence
--   "need counter"  not acquired; repeat with key 3 (see lib/grant.lua)
--   {"grace", ms}   refused; see lib/grace.lua
--   "no majority"   refused; see lib/grace.lua
--   {ms, holder, position, kind, subscription}  not acquired:
--     ms            the lock's PTTL, or what remains of a fairness window
--     holder        see lib/holder.lua; "" in a fairness window
--     position      in the queue, from 1; 0 if the caller is not queued
--     kind          a HOLDER_ constant of lib/holder.lua
--     subscription  a constant of lib/enqueue.lua; only checked with "again"
--   another list    refused; see lib/restart.lua and lib/done.lua
--   the error "PLACES are <n> now, and not <m>", from a semaphore
-- Retry:
--   A token that holds the lock only has its TTL raised, and "again" never
--   enqueues. The client sends "new" once per token, and takes another token if
--   the entry is lost. A repeat by a hook or proxy adds a second entry: see
--   token.trustsOffer (package coordinator) and the semaphore's pop_waiter.

local token, ttl_ms, entry, attempt = ARGV[1], ARGV[2], ARGV[3], ARGV[4]
local fence_mode, fence_count, unaware, owner_suffix = ARGV[5], ARGV[6], ARGV[7], ARGV[8]
local checked, restart_check = ARGV[9] == '1', ARGV[10] ~= '' and ARGV[10]
local grace_ms, permits, exclusive = tonumber(ARGV[11]) or 0, tonumber(ARGV[12]), ARGV[13] == '1'

local lock_key, queue_key = KEYS[1], KEYS[2]
local majority = ARGV[14] and {key = KEYS[#KEYS], servers = tonumber(ARGV[14])}
local epoch_key = grace_ms > 0 and KEYS[majority and #KEYS - 1 or #KEYS]
local counter_key = KEYS[3] ~= epoch_key and KEYS[3]

--@include lib/enqueue.lua
--@include lib/holder.lua
--@include lib/queue.lua
--@include lib/value.lua
--@include storage/lock.lua

if grace_ms > 0 then
--@include lib/grace.lua
  local refusal = grace_period_refusal(epoch_key, grace_ms, majority)
  if refusal then
    return refusal
  end
end

local lock, value, refusal = open_lock(lock_key, token, nil, permits, exclusive)
if refusal then
  return refusal
end

local already_held = is_held_by(value, token)
if restart_check and (already_held or not value or not checked) then
--@include lib/restart.lua
  refusal = restart_refusal(restart_check)
  if refusal then
--@include lib/done.lua
    return with_done_mark(refusal, value)
  end
end

if attempt == 'new' and value and not already_held and fence_mode ~= 'clock' then
  local position = enqueue(queue_key, entry)
  if position == 1 then
    redis.call('PEXPIRE', queue_key, QUEUE_TTL_MS)
  end
  local holder, kind = describe_holder(value)
  return {lock_ttl_ms(lock), holder, position, kind, SUBSCRIPTION_OK}
end

-- Lua creates a script's functions on every run. These are included here so
-- that the common case above, a new waiter for a held lock, does not pay for them.
--@include lib/check.lua
--@include lib/counter.lua
--@include lib/fairness.lua
--@include lib/grant.lua
--@include lib/replica.lua
--@include lib/time.lua
--@include lib/waiter.lua
--@include storage/queue.lua

if already_held then
--@include lib/reacquire.lua
  return reacquire(lock, ttl_ms, counter_key, fence_count, fence_mode)
end

-- Find the caller's entry, and check that a grant would reach the caller.
local position, subscription = NOT_QUEUED, SUBSCRIPTION_OK
if attempt == 'again' then
  position, subscription = check_entry(queue_key, entry)
  if subscription == SUBSCRIPTION_NEEDS_CLASSIC then
    return {0, '', NOT_QUEUED, HOLDER_QUEUE_AWARE, subscription}
  end
end

-- Enqueue a new caller that may have to wait.
local waiters = redis.call('LLEN', queue_key)
if attempt == 'new' then
  if fence_mode == 'clock' then
    require_time('clock fencing') -- fail now, not after the wait
  end
  if value or waiters > 0 then
    position = enqueue(queue_key, entry)
  end
end

-- Either branch fails on a replica, which may still list an entry that the
-- primary has granted. The grant's deadline must not count from such a check.
if position == 1 then
  redis.call('PEXPIRE', queue_key, QUEUE_TTL_MS)
else
  refusal = replica_error(lock, value)
  if refusal then
    return refusal
  end
end

-- A free lock goes to the first waiter, which may be the caller.
if not value then
  local window_ms = waiters > 0 and fairness_window_ms(unaware) or 0
  if window_ms > 0 then
    return {window_ms, '', position, HOLDER_QUEUE_AWARE, subscription}
  end
  local outcome, granted_token = grant_next(lock, queue_key, counter_key, token)
  if outcome == NEED_COUNTER then
    if attempt == 'new' then
      redis.call('LREM', queue_key, -1, entry) -- the repeat enqueues it again
    end
    return NEED_COUNTER
  elseif outcome == NOBODY_AHEAD then
    local fence = fence_mode ~= '' and reserve_fences(lock, counter_key, fence_count, fence_mode)
    write_lock(lock, token .. owner_suffix, ttl_ms)
    -- Several permits can become free in one fairness window, whose releases
    -- all wake the same waiter. So each waiter wakes the next.
    if waiters > 0 and has_room(lock) then
      wake_first(lock, queue_key, TRY_MESSAGE)
    end
    return fence or NO_FENCE
  end
  value = granted_token -- nil if the grant failed
  position = find_entry(queue_key, entry)
  if position == 1 then
    redis.call('PEXPIRE', queue_key, QUEUE_TTL_MS)
  end
end

local holder, kind = describe_holder(value or '')
if not value then
  kind = HOLDER_QUEUE_AWARE
end
return {lock_ttl_ms(lock), holder, position, kind, subscription}
