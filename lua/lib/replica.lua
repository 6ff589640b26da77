--@include ../storage/noop.lua

-- Returns an error reply unless this server is the lock's primary, and else nil.
-- value is the lock's.
--
-- A replica serves reads although it may lag, so a missing token proves nothing
-- there. Before a script reports one, it tries a write that changes nothing.
--
-- Servers word a replica's refusal differently. So every refusal counts, except
-- those that a primary gives when it is full or lacks replicas, and those of an
-- ACL. A server that cannot save may be either, so it reports nothing.
local function replica_error(lock, value)
  local reply = noop_write(lock, value)
  if type(reply) ~= 'table' or not reply.err then
    return nil
  end
  for _, text in ipairs({'OOM ', 'NOREPLICAS ', 'permissions', 'The user '}) do
    if string.find(reply.err, text, 1, true) then
      return nil
    end
  end
  return reply
end
