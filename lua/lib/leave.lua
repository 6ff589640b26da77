--@include queue.lua

-- Removes the entry of a waiter that gives up, and reports whether it was there,
-- and whether it was first.
local function leave_queue(queue_key, entry)
  local was_first = redis.call('LPOS', queue_key, entry, 'MAXLEN', 1)
  local removed = redis.call('LREM', queue_key, 0, entry) > 0 -- a proxy may have added two
  if was_first then
    redis.pcall('PEXPIRE', queue_key, QUEUE_TTL_MS) -- may be refused: see pop.lua
  end
  return removed, was_first
end
