-- Releases a lock, even a broken one, and grants it to the next waiter. If the
-- token is still waiting, it leaves the queue instead. The first waiter of a free
-- lock then wakes the next.
--
-- Keys:
--   1     lock
--   2     wait queue
--   3     fence counter; with fencing, or after "need counter"
--   then  epoch key; only with a grace period
--   then  majority key; only with a majority
-- Arguments, optional from 4 on:
--   1  token
--   2  message to publish, or "tell nobody"
--   3  release channel
--   4  the caller's queue entry, or ""
--   5  queue-unaware clients: "listen", "poll" or "" (see lib/fairness.lua)
--   6  for a semaphore with key 3, the restart check (see lib/restart.lua); or ""
--   7  grace period in ms, to restore a lost key (see lib/restore.lua); or 0
--   8  with a grace period: TTL in ms
--   9  with a majority: the number of servers (see lib/majority.lua)
-- Replies:
--   n > 0, or a list  released; see announce_release in lib/publish.lua
--   1                 also: the caller's entry was removed, or the key has an
--                     outdated token (see lib/restore.lua)
--   -1                released, and granted to a waiter
--   -1 - n            released, and left free for a fairness window of n ms
--   0                 the token neither held the lock nor waited for it
--   "need counter"    not released; repeat with key 3 (see lib/grant.lua)
-- Retry:
--   A retry changes nothing and returns 0 if the first attempt succeeded, so 0
--   after a timeout does not prove that the lease was lost. During a grace
--   period it may report success again.

local token, message, channel = ARGV[1], ARGV[2], ARGV[3]
local entry, unaware = ARGV[4] or '', ARGV[5] or ''
local restart_check = ARGV[6] ~= '' and ARGV[6]
local grace_ms, ttl_ms = tonumber(ARGV[7]) or 0, ARGV[8]

local lock_key, queue_key = KEYS[1], KEYS[2]
local majority = ARGV[9] and {key = KEYS[#KEYS], servers = tonumber(ARGV[9])}
local epoch_key = grace_ms > 0 and KEYS[majority and #KEYS - 1 or #KEYS]
local counter_key = KEYS[3] ~= epoch_key and KEYS[3]

-- Lua creates a script's functions on every run, so files are included only
-- where they are needed. One that is included in a block is visible there alone.
--@include storage/lock.lua

if grace_ms > 0 then
--@include lib/restore.lua
  local failure, outdated =
    restore_for_release(lock_key, epoch_key, grace_ms, majority, token, ttl_ms)
  if failure or outdated then
    return failure or 1
  end
end

local lock, value = open_lock(lock_key, token)
local may_release = value == token
if not may_release then
--@include lib/releasable.lua
  may_release = is_releasable_by(value, token)
end

--@include lib/publish.lua

local queued = may_release and redis.call('LLEN', queue_key) > 0
if may_release and not queued and unaware == '' then
  delete_lock(lock)
  return announce_release(channel, message)
end

-- A snapshot can bring back the entry of a token that has been granted a permit since.
-- With another permit, its renewals would succeed while its own passes to someone else.
if queued and restart_check then
--@include lib/restart.lua
  local refusal = restart_refusal(restart_check)
  if refusal and refusal[1] == 'restart' and refusal[2] > 0 and refusal[4] ~= 'all' then
    delete_lock(lock)
    return announce_release(channel, message)
  end
end

--@include lib/release.lua
--@include lib/replica.lua

if may_release then
  return release_to_queue(lock, queue_key, counter_key, queued, channel, message, unaware)
end

--@include lib/fairness.lua
--@include lib/leave.lua
--@include lib/waiter.lua

if entry ~= '' then
  local removed, was_first = leave_queue(queue_key, entry)
  if was_first and not value then
    -- A release in a fairness window has woken only this waiter. The queue may be
    -- gone now, so the pop can be refused: see lib/pop.lua.
    pcall(wake_first, lock, queue_key, TRY_MESSAGE .. ' ' .. fairness_window_ms(unaware))
  end
  if removed then
    return 1
  end
end
return replica_error(lock, value) or 0
