-- Splits a lock's value (see value.lua) into its token, its mark without the
-- colon or nil, and the rest. A claim's token may contain colons, so only the
-- known marks count.
local function split_value(value)
  local first, rest = string.match(value, '^([^ \n]*)(.*)$')
  local token, mark = string.match(first, '^(.*):(%l+)$')
  if mark == 'broken' or mark == 'done' or mark == 'kept' then
    return token, mark, rest
  end
  return first, nil, rest
end
