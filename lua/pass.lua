-- Releases a lock, even a broken one, and grants it to the next waiter. If the
-- token is still waiting, it leaves the queue instead.
--
-- Keys:
--   1  lock
--   2  wait queue
--   3  fence counter; with fencing, or after "need counter"
-- Arguments:
--   1  token
--   2  message to publish, or "tell nobody"
--   3  release channel
--   4  the caller's queue entry, or ""
--   5  queue-unaware clients: "listen", "poll" or "" (see lib/fairness.lua)
--   4 and 5 may be omitted if both are "".
-- Replies:
--   n > 0, or a list  released; see announce_release in lib/publish.lua
--   1                 also: the caller's entry was removed
--   -1                released, and granted to a waiter
--   -1 - n            released, and left free for a fairness window of n ms
--   0                 the token neither held the lock nor waited for it
--   "need counter"    not released; repeat with key 3 (see lib/grant.lua)
-- Retry:
--   A retry changes nothing and returns 0 if the first attempt succeeded, so 0
--   after a timeout does not prove that the lease was lost.

local lock_key, queue_key, counter_key = KEYS[1], KEYS[2], KEYS[3]
local token, message, channel = ARGV[1], ARGV[2], ARGV[3]
local entry, unaware = ARGV[4] or '', ARGV[5] or ''

local value = redis.call('GET', lock_key)
local may_release = value == token
if not may_release then
  -- Lua creates a script's functions on every run, so files are included only
  -- where they are needed. This one is visible in this block alone.
--@include lib/value.lua
  may_release = is_held_by(value, token) or has_mark(value, token, MARK_BROKEN)
end

--@include lib/publish.lua

local queued = may_release and redis.call('LLEN', queue_key) > 0
if may_release and not queued and unaware == '' then
  redis.call('DEL', lock_key)
  return announce_release(channel, message)
end

--@include lib/queue.lua
--@include lib/release.lua
--@include lib/replica.lua

if may_release then
  return release_to_queue(lock_key, queue_key, counter_key, queued, channel, message, unaware)
end
if entry ~= '' then
  local was_first = redis.call('LPOS', queue_key, entry, 'MAXLEN', 1)
  if redis.call('LREM', queue_key, 1, entry) == 1 then
    if was_first then
      redis.call('PEXPIRE', queue_key, QUEUE_TTL_MS)
    end
    return 1
  end
end
return replica_error(lock_key, value) or 0
