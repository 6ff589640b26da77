--@include ../storage/noop.lua

-- Returns the READONLY error if this server is a replica, and nil on a primary.
-- value is the lock's.
--
-- A replica serves reads although it may lag, so a missing token proves nothing
-- there. Before a script reports one, it tries a write that changes nothing.
local function replica_error(lock, value)
  local reply = noop_write(lock, value)
  if type(reply) == 'table' and reply.err and string.find(reply.err, 'READONLY', 1, true) then
    return reply
  end
  return nil
end
