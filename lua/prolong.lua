-- Renews a lease that a streak of handoffs will share, reserves their fences,
-- and counts the other contenders: subscribers and queued waiters.
--
-- Keys:
--   1     lock
--   2     fence counter; only with arguments 5 to 7
--   last  wait queue; only if argument 4 is "queue"
-- Arguments:
--   1  token
--   2  TTL in ms
--   3  release channel
--   4  "queue" or ""
--   5  how many fences to reserve; 5 to 7 are sent only with fencing
--   6  the highest fence that the client knows
--   7  fence mode, "counter" or "clock"
-- Replies:
--   {contenders, fence}  renewed; contenders is -1 if PUBSUB is refused; fence
--                        is the last one reserved, "0" without fencing
--   0                    the key is gone or has another token
--   {"broken", reason}   the lock was broken
-- Retry:
--   A retry never shortens the TTL. It reserves new, higher fences; those of a
--   lost reply are merely skipped.

local lock_key = KEYS[1]
local token, ttl_ms, channel, has_queue = ARGV[1], ARGV[2], ARGV[3], ARGV[4] == 'queue'
local fence_count, highest_fence, fence_mode = ARGV[5], ARGV[6], ARGV[7]
local counter_key = fence_count and KEYS[2]
local queue_key = has_queue and KEYS[#KEYS]

--@include lib/counter.lua
--@include lib/renewal.lua
--@include lib/ttl.lua
--@include lib/value.lua

local CONTENDERS_UNKNOWN = -1

local value = redis.call('GET', lock_key)
if not is_held_by(value, token) then
  return renewal_failure(lock_key, value, token)
end

local fence = NO_FENCE
if fence_count then
  fence = reserve_fences(counter_key, fence_count, fence_mode, highest_fence)
end
raise_ttl(lock_key, ttl_ms, ARGV.must_write)

local subscribers = redis.pcall('PUBSUB', 'SHARDNUMSUB', channel)
if subscribers.err then
  subscribers = redis.pcall('PUBSUB', 'NUMSUB', channel)
end
local waiters = has_queue and redis.call('LLEN', queue_key) or 0
if subscribers.err then
  return {CONTENDERS_UNKNOWN, fence}
end
return {subscribers[2] + waiters, fence}
