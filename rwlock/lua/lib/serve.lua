-- Readers and writers wait in one queue, and are served in order. A waiter's
-- channel ends in ":read" or ":write". A writer stays at the front while the
-- readers drain, and whoever arrives meanwhile queues behind it.

--@include grant.lua
--@include holders.lua
--@include publish.lua
--@include queue.lua
--@include waiter.lua

-- Reports whether a caller of that side has to wait. holder is from any_holder.
local function conflicts(rw, holder, side)
  local MAX_READERS = 100000 -- rwlock.MaxReaders

  return holder
    and (side ~= READ or holder.side ~= READ or redis.call('HLEN', rw.key) >= MAX_READERS)
end

local function first_entry(queue_key)
  return redis.call('LRANGE', queue_key, 0, 0)[1]
end

-- Grants the lock to the waiters at the front, until one conflicts with a holder.
-- Waiters that are dead are dropped, even if they could not run yet. Reports
-- whether any remain. counter_key may be nil.
local function serve_queue(rw, queue_key, counter_key)
  local FAR_BACK = 100 -- a waiter behind that many checks too rarely for the front

  local entry, served = first_entry(queue_key), 0
  if entry and front_is_silent(queue_key) then
    reset_queue(rw, queue_key)
    return false
  end
  while entry do
    local waiter = parse_entry(entry)
    local command = publish_command(waiter.channel)
    -- A second grant to a token would shorten its lease.
    local eligible = command and not find_holder(rw, waiter.token)
    rw.current, rw.side = nil, string.match(waiter.channel, ':(%l+)$')
    if eligible and conflicts(rw, any_holder(rw), rw.side) then
      if served >= FAR_BACK then
        wake_waiter(entry, TRY_MESSAGE)
      end
      return true
    end
    if eligible and waiter.fence_count ~= '0' and not counter_key then
      wake_waiter(entry, TRY_MESSAGE) -- its own command has the counter
      return true
    end
    redis.call('LPOP', queue_key)
    redis.call('PEXPIRE', queue_key, QUEUE_TTL_MS)
    entry, served = first_entry(queue_key), served + 1
    if not command then
      publish(waiter.channel, TRY_MESSAGE) -- it may be subscribed on a replica
    elseif eligible and not grant(rw, counter_key, waiter, command) then
      break -- the next grant would fail too
    end
  end
  return entry ~= nil
end
