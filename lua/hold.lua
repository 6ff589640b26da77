-- Ends a lease but keeps the key for a while, with a mark after the token so
-- that no late renewal matches. A broken lock is deleted instead.
--
-- Keys:
--   1  lock
--   2  wait queue; optional
-- Arguments:
--   1  token
--   2  message to publish, or "tell nobody"
--   3  release channel
--   4  how long to keep the key, in ms
--   5  mark: ":done" for Once, ":kept" for WithMinHold
-- Replies:
--   n > 0, or a list  ended; see announce_release in lib/publish.lua
--   0                 the key is gone or has another token, or a break
--                     prevented a done mark
-- Retry:
--   A retry finds the mark, leaves the key as it is, and succeeds as well.

local lock_key, queue_key = KEYS[1], KEYS[2]
local token, message, channel, keep_ms, mark = ARGV[1], ARGV[2], ARGV[3], ARGV[4], ARGV[5]

--@include lib/publish.lua
--@include lib/queue.lua
--@include lib/replica.lua
--@include lib/value.lua
--@include lib/waiter.lua

local MARK_DONE = ':done'

local value = redis.call('GET', lock_key)
local broken = has_mark(value, token, MARK_BROKEN)
if is_held_by(value, token) then
  local owner_suffix = string.sub(value, #token + 1)
  -- A server that is out of memory accepts SET only after another write.
  redis.call('PEXPIRE', lock_key, keep_ms)
  redis.call('SET', lock_key, token .. mark .. owner_suffix, 'PX', keep_ms)
elseif broken then
  redis.call('DEL', lock_key)
elseif not has_mark(value, token, mark) then
  return replica_error(lock_key, value) or 0
end

-- A done mark dequeues and wakes every waiter. Otherwise only the first has to
-- learn when the key expires, and it stays queued.
local head = queue_key and redis.call('LPOP', queue_key)
if mark == MARK_DONE then
  while head do
    wake_waiter(head, TRY_MESSAGE)
    head = redis.call('LPOP', queue_key)
  end
elseif head then
  wake_waiter(head, TRY_MESSAGE)
  restore_head(queue_key, head)
end

local reply = announce_release(channel, message)
if broken and mark == MARK_DONE then
  return 0
end
return reply
