-- Ends one holder's lease, even a broken one, or takes a waiter out of the queue.
-- Either may let others in: a writer that gives up no longer stops the readers.
--
-- Keys:
--   1  the lock's hash
--   2  wait queue
--   3  fence counter; only with fencing
-- Arguments:
--   1-5  as for lua/pass.lua; a lost holder is never restored
-- Replies:
--   n > 0, or a list  done; see announce_release in lua/lib/publish.lua
--   0                 the token neither held the lock nor waited for it
-- Retry:
--   A retry changes nothing and returns 0 if the first attempt succeeded.

local token, message, channel, entry = ARGV[1], ARGV[2], ARGV[3], ARGV[4]
local lock_key, queue_key, counter_key = KEYS[1], KEYS[2], KEYS[3]

--@include lib/leave.lua
--@include lib/publish.lua
--@include lib/releasable.lua
--@include lib/replica.lua
--@include storage/lock.lua

local queued = redis.call('LLEN', queue_key) > 0 -- first, so that a refusal releases nothing
local rw, value = open_lock(lock_key, token)
local released = is_releasable_by(value, token)
if released then
  delete_lock(rw)
elseif entry == '' or not leave_queue(queue_key, entry) then
  return replica_error(rw) or 0
end

if queued then
--@include lib/serve.lua
  -- If this fails, the waiters' checks do it.
  pcall(serve_queue, rw, queue_key, counter_key, nil, not value, released)
end
return announce_release(channel, message)
