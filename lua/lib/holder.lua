--@include split.lua
--@include value.lua

local HOLDER_FOREIGN = 0 -- another library, or a claim with its caller's token and no owner
local HOLDER_QUEUE_AWARE = 1 -- its release grants the lock to the next waiter
local HOLDER_QUEUE_UNAWARE = 2 -- it only publishes its release
local HOLDER_MARK = 3 -- a queue-aware holder has released, and left a mark to expire

-- Describes the holder of a lock without revealing its token. For the format of
-- value, see value.lua. Returns:
--
--   1. the start of the token's SHA-1, followed by " done" for a done mark, by
--      nothing for a kept mark, and otherwise by the rest of the value
--   2. a HOLDER_ constant, which follows from the token's UUID version and its mark
local function describe_holder(value)
  local HASH_DIGITS, QUEUE_AWARE_VERSION = 16, '8'
  local token, mark, rest = split_value(value)
  local version = string.match(token, '^%x+%-%x+%-([48])%x+%-%x+%-%x+$')
  if not version then
    -- Only its owner suffix tells a claim from another library's lock.
    local seconds = string.match(rest, '^ (%d+) ')
    if seconds and #seconds >= MIN_TIME_DIGITS then
      return string.sub(redis.sha1hex(token), 1, HASH_DIGITS) .. rest, HOLDER_QUEUE_AWARE
    end
    return string.sub(redis.sha1hex(value), 1, HASH_DIGITS), HOLDER_FOREIGN
  end
  local kind = HOLDER_QUEUE_AWARE
  if mark == 'done' then
    rest, kind = ' done', HOLDER_MARK
  elseif mark == 'kept' then
    rest, kind = '', HOLDER_MARK
  end
  if version ~= QUEUE_AWARE_VERSION then
    kind = HOLDER_QUEUE_UNAWARE
  end
  return string.sub(redis.sha1hex(token), 1, HASH_DIGITS) .. rest, kind
end
