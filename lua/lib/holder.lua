-- Describes the holder of a lock without revealing its token. For the format of
-- value, see value.lua. Returns:
--
--   1. the start of the token's SHA-1, followed by " done" for a done mark, by
--      nothing for a kept mark, and otherwise by the rest of the value
--   2. the token's UUID version, "4" or "8"; nil if it is not this library's
local function describe_holder(value)
  local HASH_DIGITS = 16
  local token, version, mark, rest =
    string.match(value .. ' ', '^(%x+%-%x+%-([48])%x+%-%x+%-%x+):?(%l*) (.*)$')
  local detail = ''
  if mark == 'done' then
    detail = ' done'
  elseif mark ~= 'kept' and rest and rest ~= '' then
    detail = ' ' .. string.sub(rest, 1, -2) -- without the space added above
  end
  return string.sub(redis.sha1hex(token or value), 1, HASH_DIGITS) .. detail, version
end
