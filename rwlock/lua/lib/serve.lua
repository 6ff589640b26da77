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

-- Grants the lock to the waiters at the front, and drops dead ones even if they
-- could not run yet. Returns the entry that then stays first, or nil. That is one
-- which conflicts with a holder, is own_entry, or could not be sent a grant.
--
-- moved says that the front has just changed, and released that the script has
-- ended a lease (see QUEUE_TTL_MS). counter_key and own_entry may be nil.
local function serve_queue(rw, queue_key, counter_key, own_entry, moved, released)
  local entry = first_entry(queue_key)
  if entry and front_is_silent(queue_key) then
    reset_queue(rw, queue_key)
    return nil
  end
  while entry and entry ~= own_entry do
    local waiter = parse_entry(entry)
    local command = publish_command(waiter.channel)
    rw.current, rw.side = nil, string.match(waiter.channel, ':(%l+)$')
    if not command then
      publish(waiter.channel, TRY_MESSAGE) -- it may be subscribed on a replica
    elseif not find_holder(rw, waiter.token) then -- a second grant would shorten its lease
      local holder = any_holder(rw)
      if conflicts(rw, holder, rw.side) then
        -- A writer from far back checks too rarely, and would be taken for silent.
        if moved and holder.side == READ then
          wake_waiter(entry, TRY_MESSAGE)
        end
        return entry
      elseif waiter.fence_count ~= '0' and not counter_key then
        wake_waiter(entry, TRY_MESSAGE) -- its own command has the counter
        return entry
      elseif not grant(rw, counter_key, waiter, command) then
        return entry -- it takes the lock at its next check, or learns what is wrong
      end
    end
    redis.call('LPOP', queue_key)
    if released then
      redis.call('PEXPIRE', queue_key, QUEUE_TTL_MS)
    end
    entry, moved = first_entry(queue_key), true
  end
  return entry
end
