-- Releases several locks as pass.lua does. None of the tokens is queued, and no
-- queue-unaware clients are known. It does not work on a semaphore.
--
-- Keys:
--   those of pass.lua for each lock, equally many for all
-- Arguments:
--   1       message to publish
--   2i      token of lock i
--   2i + 1  release channel of lock i
-- Replies:
--   a list with the reply of pass.lua, or an error, for each lock
-- Retry:
--   A retry changes nothing and returns 0 for each lock already released, so 0
--   after a timeout does not prove that the lease was lost.

local release_message = ARGV[1]
local lock_count = (#ARGV - 1) / 2
local keys_per_lock = #KEYS / lock_count

--@include lib/publish.lua
--@include lib/release.lua
--@include lib/releasable.lua
--@include lib/replica.lua
--@include storage/lock.lua

local NO_UNAWARE_CLIENTS = ''

-- Releases one lock, and returns its reply.
local function release_one(lock_key, queue_key, counter_key, token, channel, message)
  local lock, value = open_lock(lock_key, token)
  if is_releasable_by(value, token) then
    local queued = redis.call('LLEN', queue_key) > 0
    return release_to_queue(
      lock, queue_key, counter_key, queued, channel, message, NO_UNAWARE_CLIENTS)
  end
  return replica_error(lock, value) or 0
end

local replies = {}
for i = 1, lock_count do
  local offset = (i - 1) * keys_per_lock
  local lock_key, queue_key, counter_key = unpack(KEYS, offset + 1, offset + keys_per_lock)
  local token, channel = ARGV[2 * i], ARGV[2 * i + 1]

  if redis.pcall('GET', lock_key) == token and redis.pcall('LLEN', queue_key) == 0 then
    -- The common case, which is faster than release_one.
    redis.call('DEL', lock_key)
    local receivers = publish(channel, release_message)
    replies[i] = type(receivers) == 'table' and {receivers.err} or receivers + 1
  else
    local ok, reply =
      pcall(release_one, lock_key, queue_key, counter_key, token, channel, release_message)
    if not ok and type(reply) ~= 'table' then
      reply = {err = reply}
    end
    replies[i] = reply
  end
end
return replies
