-- The wait queue: a list with one entry per waiter, oldest first.
--
--   <token> <ttl> <fence count> <fence mode> <since> <length> <owner><channel>
--
--   ttl          the waiter's, in ms; a grant may be shorter (see grant.lua)
--   fence count  how many fences to reserve, normally 1; 0 without fencing
--   fence mode   "counter" or "clock"; empty without fencing, which leaves two
--                spaces in a row
--   since        when the entry was made, in seconds since 1970
--   length       of owner, in bytes; owner is the text of WithOwner
--   channel      where the waiter receives messages
--
-- A malformed entry is dropped, without an error, when it reaches the front.

-- The queue's TTL starts again whenever its first waiter checks or leaves, or a
-- release reaches it. So it tells how long the front has been silent. A grant by
-- another waiter's check does not count, or each silent waiter would get one.
local QUEUE_TTL_MS = '10000' -- a string, which Redis need not format

-- Puts a popped entry back. Popping the last entry deletes the list, so the TTL
-- has to be set again. Returns false if that is refused (see pop.lua); the
-- caller must then wake the waiter, which has lost its entry.
local function restore_head(queue_key, entry)
  if type(redis.pcall('LPUSH', queue_key, entry)) == 'table' then
    return false
  end
  redis.call('PEXPIRE', queue_key, QUEUE_TTL_MS)
  return true
end
