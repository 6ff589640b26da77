-- Sends a write that changes nothing, and returns its reply or error. No token
-- is empty.
local function noop_write(rw, _value)
  return redis.pcall('HDEL', rw.key, '')
end
