-- Acquires one side of a read-write lock without queueing, or takes a holder's
-- place in a handover.
--
-- Keys:
--   1     the lock's hash
--   2     fence counter; only with fencing
--   then  wait queue; not in a handover, which has to work while the slot
--         migrates and the queue is empty
--   then  epoch key; only with a grace period
--   then  majority key; only with a majority
-- Arguments:
--   1-10  as for lua/acquire.lua; the number of permits is 1 for a writer
--   11    1 if the caller joins the readers that hold the lock, else 0
--   12    with a majority: the number of servers (see lua/lib/majority.lua)
-- Replies:
--   as for lua/acquire.lua, or the error "SIDE of the token is ..."
-- Retry:
--   A retry finds its own token, and only raises a TTL that is too short.

local caller = {
  token = ARGV[1], ttl_ms = ARGV[2], owner_suffix = ARGV[3],
  fence_count = ARGV[4], fence_mode = ARGV[5], handover_token = ARGV[6] ~= '' and ARGV[6],
  permits = ARGV[9], joins = ARGV[11] == '1',
}
caller.restart_check = not caller.handover_token and ARGV[7] ~= '' and ARGV[7]
local grace_ms = tonumber(ARGV[8]) or 0

local lock_key = KEYS[1]
local counter_key = caller.fence_mode ~= '' and KEYS[2]
local queue_key = not caller.handover_token and KEYS[counter_key and 3 or 2]
local majority = ARGV[12] and {key = KEYS[#KEYS], servers = tonumber(ARGV[12])}
local epoch_key = grace_ms > 0 and KEYS[majority and #KEYS - 1 or #KEYS]

if grace_ms > 0 then
--@include lib/grace.lua
  local refusal = grace_period_refusal(epoch_key, grace_ms, majority)
  if refusal then
    return refusal
  end
end

--@include lib/admit.lua
--@include lib/holders.lua
--@include storage/lock.lua

local rw = load_rwlock(lock_key)
local acquired = try_acquire(rw, queue_key, counter_key, caller)
if acquired then
  return acquired
end

--@include lib/holder.lua
--@include lib/replica.lua
--@include lib/restart.lua

local held = {lock_ttl_ms(rw), rw.current and describe_holder(rw.current.value) or ''}
return replica_error(rw)
  or caller.restart_check and restart_refusal(caller.restart_check, held) or held
