-- Sends a write that changes nothing, and returns its reply or error. value is
-- the lock's.
local function noop_write(lock_key, value)
  if value then
    return redis.pcall('SET', lock_key, '', 'PX', 1, 'NX')
  end
  return redis.pcall('DEL', lock_key)
end
