-- A read-write lock renews, breaks and keeps a lease with the scripts of the
-- top-level lua directory, and the files of this directory in place of those of
-- lua/storage. What a script calls the lock is then one holder, rw.current.

--@include ../lib/holders.lua
--@include ../lib/split.lua

-- Selects the holder of token, and returns its value or false.
local function open_lock(lock_key, token)
  local rw = load_rwlock(lock_key)
  local unmarked = split_value(token)
  rw.current = find_holder(rw, unmarked)
  rw.side = rw.current and rw.current.side
  return rw, rw.current and rw.current.value or false
end

local function lock_ttl_ms(rw)
  return rw.current and rw.current.ttl_ms or -2
end

-- Writes a holder, and selects it. The hash lasts at least as long.
local function write_lock(rw, value, ttl_ms)
  local token = split_value(value)
  rw.current = {token = token, ttl_ms = tonumber(ttl_ms), side = rw.side, value = value}
  local field = string.format('%.0f %s', rw.now + ttl_ms, rw.side) .. string.sub(value, #token + 1)
  redis.call('HSET', rw.key, token, field)
  if redis.call('PTTL', rw.key) < rw.current.ttl_ms then
    redis.call('PEXPIRE', rw.key, ttl_ms)
  end
end

local function expire_lock(rw, ttl_ms)
  redis.call('HDEL', rw.key, '') -- a server that is out of memory accepts HSET only after a write
  write_lock(rw, rw.current.value, ttl_ms)
end

local function delete_lock(rw)
  if rw.current then
    redis.call('HDEL', rw.key, rw.current.token)
    rw.current = nil
  end
end
