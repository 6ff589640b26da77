-- Returns the READONLY error if this server is a replica, and nil on a primary.
-- value is what the script read from lock_key.
--
-- A replica serves reads although it may lag, so a missing token proves nothing
-- there. Before a script reports one, it tries a write that changes nothing.
local function replica_error(lock_key, value)
  local reply
  if value then
    reply = redis.pcall('SET', lock_key, '', 'PX', 1, 'NX')
  else
    reply = redis.pcall('DEL', lock_key)
  end
  if type(reply) == 'table' and reply.err and string.find(reply.err, 'READONLY', 1, true) then
    return reply
  end
  return nil
end
