--@include queue.lua

-- Removes the entry of a waiter that gives up, and reports whether it was there.
local function leave_queue(queue_key, entry)
  local was_first = redis.call('LPOS', queue_key, entry, 'MAXLEN', 1)
  local removed = redis.call('LREM', queue_key, 1, entry) == 1
  if was_first then
    redis.call('PEXPIRE', queue_key, QUEUE_TTL_MS)
  end
  return removed
end
