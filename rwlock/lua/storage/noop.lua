-- Sends a write that changes nothing, and returns its reply or error, so that the
-- caller can detect a replica. The write deletes the hash's field with an empty
-- name. That field never exists, because no token is empty.
local function noop_write(rw, _value)
  return redis.pcall('HDEL', rw.key, '')
end
