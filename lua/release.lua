-- Releases a lock, even a broken one, without using the wait queue.
--
-- Keys:
--   1  lock
-- Arguments:
--   1  token
--   2  message to publish, or "tell nobody"
--   3  release channel
-- Replies:
--   n > 0, or a list  released; see announce_release in lib/publish.lua
--   0                 the key is gone or has another token
-- Retry:
--   A retry changes nothing and returns 0 if the first attempt succeeded, so 0
--   after a timeout does not prove that the lease was lost.

local lock_key = KEYS[1]
local token, message, channel = ARGV[1], ARGV[2], ARGV[3]

--@include lib/publish.lua
--@include lib/replica.lua
--@include lib/value.lua

-- With no queue to serve, only the announcement can wake a classic subscriber.
local CHECK_CLASSIC = true

local value = redis.call('GET', lock_key)
if is_held_by(value, token) or has_mark(value, token, MARK_BROKEN) then
  redis.call('DEL', lock_key)
  return announce_release(channel, message, CHECK_CLASSIC)
end
return replica_error(lock_key, value) or 0
