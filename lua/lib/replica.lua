--@include ../storage/noop.lua

-- Returns nil on the lock's primary, and an error reply on a server that may be a
-- replica. value is what the script has read from the lock.
--
-- A replica may lag, so a token that is missing there may still hold the lock.
-- A script therefore calls this function before it reports a missing token.
--
-- The test is a write that changes nothing, which a replica refuses. Servers word
-- that refusal differently, so any error counts, except three that a primary also
-- returns: it is out of memory, it lacks replicas, or an ACL denies the write.
-- A server that cannot save to disk returns the same error in both roles, so it
-- counts as a replica.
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
