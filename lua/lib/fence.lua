-- Reports whether fence a is lower than fence b.
--
-- Fences are decimal strings, compared by length and then by bytes. Lua's
-- numbers are exact only up to 2^53, and bytes alone would put "9" above "10".
local function fence_less(a, b)
  return #a < #b or (#a == #b and a < b)
end
