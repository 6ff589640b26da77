-- Sends a write that changes nothing, and returns its reply or error. The write
-- deletes the hash's field with an empty name. That field never exists, because
-- each field is named after a token, and no token is empty.
local function noop_write(rw, _value)
  return redis.pcall('HDEL', rw.key, '')
end
