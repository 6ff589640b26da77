-- Joining the wait queue. For the format of an entry, see queue.lua.

local NOT_QUEUED = 0 -- positions count from 1

local SUBSCRIPTION_OK = 0
local SUBSCRIPTION_MISSING = 1 -- this node has none on the caller's channel
local SUBSCRIPTION_NEEDS_CLASSIC = 2 -- the entry was lost; use SUBSCRIBE

-- Appends a queue entry. Returns its position, or NOT_QUEUED if the queue is full.
local function enqueue(queue_key, entry)
  local MAX_WAITERS = 10000

  if redis.call('LLEN', queue_key) >= MAX_WAITERS then
    return NOT_QUEUED
  end
  return redis.call('RPUSH', queue_key, entry)
end
