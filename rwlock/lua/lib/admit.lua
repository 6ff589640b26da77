--@include counter.lua
--@include holders.lua
--@include queue.lua
--@include reacquire.lua
--@include restart.lua
--@include serve.lua
--@include value.lua
--@include ../storage/lock.lua
--@include ../storage/noop.lua

-- Serves the queue, and then admits the caller if it may run. Returns the reply
-- of lua/acquire.lua for that, or a refusal. Otherwise it returns nil, and selects
-- a holder that the caller waits for, if there is one.
--
-- The fields of caller are the arguments of that script or of enter.lua. A reader
-- with joins may pass the queue, but only while other readers hold the lock.
-- A handover has no queue_key.
local function try_acquire(rw, queue_key, counter_key, caller)
  local first = queue_key and serve_queue(rw, queue_key, counter_key, caller.entry)
  local side = caller.permits == '1' and WRITE or READ
  local own = find_holder(rw, caller.token)
  local previous = caller.handover_token and find_holder(rw, caller.handover_token)
  if (own or previous) and (own or previous).side ~= side then
    return {err = 'SIDE of the token is ' .. (own or previous).side .. '; use that Locker'}
  end
  rw.current, rw.side = own or any_holder(rw), side

  if own and is_held_by(own.value, caller.token) then
    return caller.restart_check and restart_refusal(caller.restart_check)
      or reacquire(rw, caller.ttl_ms, counter_key, caller.fence_count, caller.fence_mode)
  end

  local is_first = first and first == caller.entry
  local available
  if caller.handover_token then
    available = previous and is_held_by(previous.value, caller.handover_token)
  else
    local has_turn = not first or is_first or (caller.joins and rw.current)
    available = has_turn and not conflicts(rw, rw.current, side)
  end
  if own or not available then -- own has a mark, which must last
    return nil
  end
  local refusal = caller.restart_check and restart_refusal(caller.restart_check)
  if refusal then
    return refusal
  end
  if is_first then
    redis.call('LPOP', queue_key)
    redis.pcall('PEXPIRE', queue_key, QUEUE_TTL_MS) -- may be refused: see lua/lib/pop.lua
  elseif previous then
    noop_write(rw) -- a server that is out of memory accepts the rest only after a write
  end
  local fenced = caller.fence_mode ~= ''
  local fence = fenced and reserve_fences(rw, counter_key, caller.fence_count, caller.fence_mode)
  write_lock(rw, caller.token .. caller.owner_suffix, caller.ttl_ms)
  if previous then
    redis.call('HDEL', rw.key, previous.token)
  elseif is_first then -- more readers may follow; a failure must not hide the grant
    pcall(serve_queue, rw, queue_key, counter_key, nil, true)
  end
  return fence or NO_FENCE
end
