-- Sends a write that changes nothing, and returns its reply or error. No field
-- of the hash has an empty name.
local function noop_write(sem, _value)
  return redis.pcall('HDEL', sem.key, '')
end
