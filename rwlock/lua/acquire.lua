-- Acquires one side of a read-write lock without queueing, or takes a holder's
-- place in a handover.
--
-- Keys:
--   1     the lock's hash
--   2     fence counter; only with fencing
--   last  wait queue; not in a handover, which has to work while the slot
--         migrates and the queue is empty
-- Arguments:
--   1-9  as for lua/acquire.lua; the number of permits is 1 for a writer
--   10   1 if the caller joins the readers that hold the lock, else 0
-- Replies:
--   as for lua/acquire.lua, or the error "SIDE of the token is ..."
-- Retry:
--   A retry finds its own token, and only raises a TTL that is too short.

local caller = {
  token = ARGV[1], ttl_ms = ARGV[2], owner_suffix = ARGV[3],
  fence_count = ARGV[4], fence_mode = ARGV[5], handover_token = ARGV[6] ~= '' and ARGV[6],
  permits = ARGV[8], joins = ARGV[10] == '1',
}
local lock_key = KEYS[1]
local counter_key = caller.fence_mode ~= '' and KEYS[2]
local queue_key = not caller.handover_token and KEYS[#KEYS]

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

local holder = rw.current and describe_holder(rw.current.value) or ''
return replica_error(rw) or {lock_ttl_ms(rw), holder}
