-- Translates the commands of a lock script into operations on one permit,
-- sem.current. In this file, redis is the server's own API.

--@include permits.lua

-- All permits share one fence counter. The last three digits of a fence are its
-- permit's index.
local FENCE_STEP = 1000

-- Returns the index for the permit that is about to be written. A successor
-- inherits the current one, unless Resize has removed it and another is free.
local function choose_index(sem)
  if sem.new_index then
    return sem.new_index
  end
  if sem.current and (sem.current.index < sem.size or sem.free == '') then
    return sem.current.index
  end
  if sem.free ~= '' then
    sem.new_index = tonumber(string.sub(sem.free, -INDEX_DIGITS))
    sem.free = string.sub(sem.free, 1, -INDEX_DIGITS - 1)
  else
    sem.new_index = sem.used
    sem.used = sem.used + 1
  end
  return sem.new_index
end

-- Commands on the lock key. Each takes sem and the arguments after the key.
local on_lock_key = {}

-- Returns the current permit as a lock's value; else false if a permit is free;
-- else any other holder's value. It reads all permits only if none is free and
-- one may have expired, which is at most about once a second.
function on_lock_key.GET(sem)
  if sem.current then
    return sem.current.token .. sem.current.suffix
  end
  if count_permits(sem) >= sem.size and sem.next_expiry <= sem.now then
    sweep(sem)
  end
  if count_permits(sem) < sem.size then
    return false
  end
  local fields = redis.pcall('HRANDFIELD', sem.key, 2) -- one may be STATE_FIELD
  local other = fields.err and sweep(sem) -- Redis 6.0 has no HRANDFIELD
  if not other then
    other = find_permit(sem, fields[1] == STATE_FIELD and fields[2] or fields[1])
  end
  return other.token .. other.suffix
end

-- Returns the current permit's TTL, or else how soon a permit may be free.
function on_lock_key.PTTL(sem)
  local current = sem.current
  if current and sem.token and current.token ~= sem.token and count_permits(sem) < sem.size then
    return 1 -- an earlier waiter was granted a permit, and another is free
  end
  return math.max((current and current.expires or sem.next_expiry) - sem.now, 1)
end

-- Sets the current permit's TTL. The hash lasts at least as long.
function on_lock_key.PEXPIRE(sem, ttl_ms)
  ttl_ms = tonumber(ttl_ms)
  -- A server that is out of memory accepts HSET only after another write.
  redis.call('PEXPIRE', sem.key, math.max(redis.call('PTTL', sem.key), ttl_ms))
  sem.current.expires = sem.now + ttl_ms
  save_permit(sem, sem.current)
end

-- Handles SET value PX ttl_ms [NX]: writes a permit, which replaces the current
-- one if there is any.
function on_lock_key.SET(sem, value, _, ttl_ms, nx)
  if nx then -- from replica_error, which needs a write that changes nothing
    return redis.call('HSETNX', sem.key, STATE_FIELD, '')
  end
  local previous = sem.current
  local token = string.sub(value, 1, TOKEN_LENGTH)
  local same_holder = previous and previous.token == token
  local permit = {
    token = token,
    expires = sem.now + ttl_ms,
    index = same_holder and previous.index or choose_index(sem),
    fence = sem.new_fence or (same_holder and previous.fence) or '0',
    suffix = string.sub(value, TOKEN_LENGTH + 1),
  }
  save_permit(sem, permit)
  if redis.call('PTTL', sem.key) < tonumber(ttl_ms) then
    redis.call('PEXPIRE', sem.key, ttl_ms)
  end
  if previous and not same_holder then
    redis.call('HDEL', sem.key, previous.token)
  end
  sem.current = permit
  sem.new_index = nil
  return {ok = 'OK'}
end

-- Frees the current permit.
function on_lock_key.DEL(sem)
  if not sem.current then -- replica_error needs a write that changes nothing
    return redis.call('HDEL', sem.key, '')
  end
  free_permit(sem, sem.current)
  sem.current = nil
  return 1
end

-- Commands on the fence counter and the wait queue. Each takes sem, the key and
-- the remaining arguments.
local on_other_key = {}

-- Advances the counter by count steps, to a fence that ends in the new index.
function on_other_key.INCRBY(sem, counter_key, count)
  local last = redis.call('GET', counter_key) or '0'
  local index, last_index = choose_index(sem), tonumber(string.sub(last, -INDEX_DIGITS))
  redis.call('INCRBY', counter_key, count * FENCE_STEP + index - last_index)
  sem.new_fence = redis.call('GET', counter_key)
end

-- Returns the current permit's own fence, because other holders may have
-- advanced the counter since.
function on_other_key.GET(sem, counter_key)
  if sem.current and not sem.new_fence then
    return sem.current.fence ~= '0' and sem.current.fence
  end
  return redis.call('GET', counter_key)
end

-- Raises the counter but never lowers it: the script may have compared floor
-- with one permit's fence only. For the comparison, see lua/lib/fence.lua.
function on_other_key.SET(_, counter_key, floor)
  local last = redis.call('GET', counter_key) or '0'
  if #last < #floor or (#last == #floor and last < floor) then
    redis.call('SET', counter_key, floor)
  end
end

-- Pops the next waiter that may be granted a permit. It drops entries whose
-- token already holds one, because a second grant would shorten that lease.
function on_other_key.LPOP(sem, queue_key)
  while true do
    if sem.current and count_permits(sem) > sem.size then
      return false -- Resize has left more holders than permits
    end
    local entry = redis.call('LPOP', queue_key)
    if not entry or not find_permit(sem, entry) then
      return entry
    end
  end
end

-- Returns a replacement for the redis table. Commands that are not translated
-- above go to the server unchanged.
local function new_adapter(sem)
  local adapter = {sha1hex = redis.sha1hex}

  function adapter.call(command, ...)
    local target = ...
    if target == sem.key and on_lock_key[command] then
      return on_lock_key[command](sem, select(2, ...))
    elseif target ~= sem.key and on_other_key[command] then
      return on_other_key[command](sem, ...)
    end
    return redis.call(command, ...)
  end

  function adapter.pcall(...)
    local ok, reply = pcall(adapter.call, ...)
    if ok or type(reply) == 'table' then
      return reply
    end
    return {err = reply}
  end

  return adapter
end
