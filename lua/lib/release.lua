--@include fairness.lua
--@include grant.lua
--@include publish.lua
--@include waiter.lua
--@include ../storage/lock.lua
--@include ../storage/queue.lua

-- Releases a lock whose token the caller has checked, and grants it to the next
-- waiter unless a fairness window is open.
--
-- queued says whether the queue has entries. The other parameters and the reply
-- are those of pass.lua.
local function release_to_queue(lock, queue_key, counter_key, queued, channel, message, unaware)
  local REPLY_GRANTED = -1

  local window_ms = (queued or unaware ~= '') and fairness_window_ms(unaware) or 0
  if window_ms > 0 then
    wake_first(lock, queue_key, TRY_MESSAGE .. ' ' .. window_ms)
    delete_lock(lock) -- last, so that a refusal above releases nothing
    announce_release(channel, message)
    return -1 - window_ms
  end

  local outcome = grant_next(lock, queue_key, counter_key)
  if outcome == GRANTED then
    if has_room(lock) then -- the new holder may have been woken for the free permit
      pcall(wake_first, lock, queue_key, TRY_MESSAGE) -- a failure must not hide the grant
    end
    return REPLY_GRANTED
  elseif outcome == NEED_COUNTER then
    return NEED_COUNTER
  elseif outcome ~= GRANT_FAILED then -- which has deleted the lock
    delete_lock(lock)
  end
  return announce_release(channel, message)
end
