-- Acquires one side of a read-write lock, or joins its wait queue.
--
-- Keys:
--   1     the lock's hash
--   2     wait queue
--   3     fence counter; only with fencing
--   then  epoch key; only with a grace period
--   then  majority key; only with a majority
-- Arguments:
--   as for lua/enter.lua; the number of permits is 1 for a writer
-- Replies:
--   as for lua/enter.lua, but never "need counter"
-- Retry:
--   A token that holds the lock only has its TTL raised, and "again" never
--   enqueues. serve_queue drops a second entry of a token that holds the lock.

local caller = {
  token = ARGV[1], ttl_ms = ARGV[2], fence_mode = ARGV[5], fence_count = ARGV[6],
  owner_suffix = ARGV[8], permits = ARGV[12], entry = ARGV[3],
}
local entry, attempt, grace_ms = caller.entry, ARGV[4], tonumber(ARGV[11]) or 0
local checked, restart_check = ARGV[9] == '1', ARGV[10] ~= '' and ARGV[10]
caller.restart_check = checked and restart_check -- otherwise it runs below

local lock_key, queue_key = KEYS[1], KEYS[2]
local majority = ARGV[14] and {key = KEYS[#KEYS], servers = tonumber(ARGV[14])}
local epoch_key = grace_ms > 0 and KEYS[majority and #KEYS - 1 or #KEYS]
local counter_key = KEYS[3] ~= epoch_key and KEYS[3]

--@include lib/restart.lua

if grace_ms > 0 then
--@include lib/grace.lua
  local refusal = grace_period_refusal(epoch_key, grace_ms, majority)
  if refusal then
    return refusal
  end
end

--@include lib/admit.lua
--@include lib/check.lua
--@include lib/enqueue.lua
--@include lib/holder.lua
--@include lib/holders.lua
--@include lib/queue.lua
--@include lib/replica.lua
--@include lib/serve.lua
--@include lib/waiter.lua
--@include storage/lock.lua

local refusal = restart_check and not checked and restart_refusal(restart_check)
if refusal then
--@include lib/done.lua
  local holder = any_holder(load_rwlock(lock_key))
  return with_done_mark(refusal, holder and holder.value)
end

if first_entry(queue_key) == entry then
  redis.call('PEXPIRE', queue_key, QUEUE_TTL_MS) -- the front is not silent
end

local rw = load_rwlock(lock_key)
local acquired = try_acquire(rw, queue_key, counter_key, caller)
if acquired then
  return acquired
end

local position, subscription
if attempt == 'new' then
  position, subscription = enqueue(queue_key, entry), SUBSCRIPTION_OK
else
  position, subscription = check_entry(queue_key, entry)
end
if position == 1 then -- it may have just become the first
  redis.call('PEXPIRE', queue_key, QUEUE_TTL_MS)
end
local ttl_ms, holder, kind = lock_ttl_ms(rw), '', HOLDER_QUEUE_AWARE
if rw.current then
  holder, kind = describe_holder(rw.current.value)
  -- Only the first waiter learns when a reader's lease expires. The others run
  -- after that waiter, so this saves their checks. If the first waiter has died,
  -- they notice at their next regular check.
  if rw.current.side == READ and position > 1 then
    ttl_ms = -2 -- unknown
  end
end

-- A replica may still list an entry that the primary has granted. The grant's
-- deadline must not count from such a check.
return replica_error(rw) or {ttl_ms, holder, position, kind, subscription}
