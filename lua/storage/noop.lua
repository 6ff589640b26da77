-- Sends a write that changes nothing, and returns its reply or error. value is
-- the lock's.
local function noop_write(lock_key, value)
  if not value then
    return redis.pcall('DEL', lock_key)
  end
  local reply = redis.pcall('SET', lock_key, '', 'PX', 1, 'NX')
  -- A full replica of Valkey reports its memory first, so try a write that needs none.
  local full = type(reply) == 'table' and reply.err and string.find(reply.err, 'OOM ', 1, true)
  local left_ms = full and redis.call('PTTL', lock_key)
  if left_ms and left_ms > 0 then
    return redis.pcall('PEXPIRE', lock_key, string.format('%.0f', left_ms))
  end
  return reply
end
