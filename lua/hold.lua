-- Ends a lease but keeps the key for a while, with a mark after the token so
-- that no delayed renewal matches. A broken lock is deleted instead.
--
-- Keys:
--   1     lock
--   2     wait queue; optional
--   then  epoch key; only with a grace period
--   then  majority key; only with a majority
-- Arguments, optional from 6 on:
--   1  token
--   2  message to publish, or "tell nobody"
--   3  release channel
--   4  how long to keep the key, in ms
--   5  mark: ":done" for Once, ":kept" for WithMinHold
--   6  grace period in ms, to restore a lost key (see lib/restore.lua); or 0
--   7  with a grace period: TTL in ms
--   8  with a majority: the number of servers (see lib/majority.lua)
-- Replies:
--   n > 0, or a list  ended; see announce_release in lib/publish.lua
--   0                 the key is gone or has another token, or a break
--                     prevented a done mark
-- Retry:
--   A retry finds the mark, leaves the key as it is, and succeeds as well.

local token, message, channel, keep_ms, mark = ARGV[1], ARGV[2], ARGV[3], ARGV[4], ARGV[5]
local grace_ms, ttl_ms = tonumber(ARGV[6]) or 0, ARGV[7]

local lock_key = KEYS[1]
local majority = ARGV[8] and {key = KEYS[#KEYS], servers = tonumber(ARGV[8])}
local epoch_key = grace_ms > 0 and KEYS[majority and #KEYS - 1 or #KEYS]
local queue_key = KEYS[2] ~= epoch_key and KEYS[2]

--@include lib/publish.lua
--@include lib/queue.lua
--@include lib/replica.lua
--@include lib/value.lua
--@include lib/waiter.lua
--@include storage/lock.lua
--@include storage/queue.lua

local MARK_DONE = ':done'

if grace_ms > 0 then
--@include lib/restore.lua
  local failure = restore_for_release(lock_key, epoch_key, grace_ms, majority, token, ttl_ms)
  if failure then
    return failure
  end
end

local lock, value = open_lock(lock_key, token)
local broken = has_mark(value, token, MARK_BROKEN)
if is_held_by(value, token) then
  local owner_suffix = string.sub(value, #token + 1)
  -- A server that is out of memory accepts the value only after another write.
  expire_lock(lock, keep_ms)
  write_lock(lock, token .. mark .. owner_suffix, keep_ms)
elseif broken then
  delete_lock(lock)
elseif not has_mark(value, token, mark) then
  return replica_error(lock, value) or 0
end

-- A done mark dequeues and wakes every waiter. Otherwise only the first has to
-- learn when the key expires, and it stays queued.
local head = queue_key and pop_waiter(lock, queue_key)
if mark == MARK_DONE then
  while head do
    wake_waiter(head, TRY_MESSAGE)
    head = pop_waiter(lock, queue_key)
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
