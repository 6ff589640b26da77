-- A semaphore runs the scripts of the top-level lua directory, with the files of
-- this directory in place of those of lua/storage. What a script calls the lock
-- is then one permit, sem.current. So the reasoning for a lock holds for each
-- permit: retries, delayed commands, the queue, breaks, low memory.

--@include ../lib/permits.lua

local function size_error(actual, expected)
  return {err = 'PLACES are ' .. actual .. ' now, and not ' .. expected}
end

-- Returns an error reply unless the caller and the current holders agree on the
-- number of permits. With exclusive, that number must be 1.
local function check_size(sem, permits, exclusive)
  if not sem.current and sem.resized_until == NOT_RESIZED and sem.size ~= permits then
    local live_permit = sweep(sem)
    if live_permit then
      return size_error(sem.size, permits)
    end
    -- No holder that used the other size is left.
    sem.size, sem.used, sem.free = permits, 0, ''
  end
  if not exclusive then
    return nil
  end
  local holders = sem.size
  if sem.current and count_permits(sem) > sem.size then
    -- The caller was granted its permit before a Resize to fewer.
    sweep(sem)
    holders = math.max(sem.size, count_permits(sem))
  end
  return holders ~= 1 and size_error(holders, 1)
end

-- Selects the live permit of token, or else that of handover_token, if there is
-- one. Only an acquire passes permits and exclusive.
local function open_lock(lock_key, token, handover_token, permits, exclusive)
  local sem = load_semaphore(lock_key, permits)
  sem.token = token
  sem.current = find_permit(sem, token) or (handover_token and find_permit(sem, handover_token))
  if sem.current and sem.current.expires <= sem.now then
    free_permit(sem, sem.current)
    sem.current = nil
  end
  local refusal = permits and check_size(sem, permits, exclusive)
  if refusal then
    return sem, false, refusal
  end
  return sem, lock_value(sem)
end

-- Returns the current permit's TTL, or else how soon a permit may be free.
local function lock_ttl_ms(sem)
  local current = sem.current
  if current and sem.token and current.token ~= sem.token and count_permits(sem) < sem.size then
    return 1 -- an earlier waiter was granted a permit, and another is free
  end
  return math.max((current and current.expires or sem.next_expiry) - sem.now, 1)
end

-- Sets the current permit's TTL. The hash lasts at least as long.
local function expire_lock(sem, ttl_ms)
  -- A server that is out of memory accepts HSET only after another write.
  keep_hash(sem, tonumber(ttl_ms))
  sem.current.expires = sem.now + ttl_ms
  save_permit(sem, sem.current)
end

-- Writes a permit, which replaces the current one if there is any.
local function write_lock(sem, value, ttl_ms)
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
end

-- Frees the current permit, if there is one.
local function delete_lock(sem)
  if sem.current then
    free_permit(sem, sem.current)
    sem.current = nil
  end
end
