local HOLDER_FOREIGN = 0 -- another library
local HOLDER_QUEUE_AWARE = 1 -- its release grants the lock to the next waiter
local HOLDER_QUEUE_UNAWARE = 2 -- it only publishes its release

-- Describes the holder of a lock without revealing its token. For the format of
-- value, see value.lua. Returns:
--
--   1. the start of the token's SHA-1, followed by " done" for a done mark, by
--      nothing for a kept mark, and otherwise by the rest of the value
--   2. a HOLDER_ constant, which follows from the token's UUID version
local function describe_holder(value)
  local HASH_DIGITS, QUEUE_AWARE_VERSION = 16, '8'
  local token, version, mark, rest =
    string.match(value, '^(%x+%-%x+%-([48])%x+%-%x+%-%x+):?(%l*)(.*)$')
  if not token or (rest ~= '' and not string.find(rest, '^[ \n]')) then
    return string.sub(redis.sha1hex(value), 1, HASH_DIGITS), HOLDER_FOREIGN
  end
  if mark == 'done' then
    rest = ' done'
  elseif mark == 'kept' then
    rest = ''
  end
  local kind = version == QUEUE_AWARE_VERSION and HOLDER_QUEUE_AWARE or HOLDER_QUEUE_UNAWARE
  return string.sub(redis.sha1hex(token), 1, HASH_DIGITS) .. rest, kind
end
