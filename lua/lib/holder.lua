local HOLDER_FOREIGN = 0 -- another library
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
  local token, version, mark, rest =
    string.match(value, '^(%x+%-%x+%-([48])%x+%-%x+%-%x+):?(%l*)(.*)$')
  if not token or (rest ~= '' and not string.find(rest, '^[ \n]')) then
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
