-- The value of a lock key:
--
--   <token>[<mark>][ <acquired> <owner>][\n<reason>]
--
--   mark      ":broken" (Break), ":done" (Once) or ":kept" (WithMinHold)
--   acquired  seconds since 1970
--   owner     the text of WithOwner
--   reason    why the lock was broken
--
-- " <acquired> <owner>" is called the owner suffix. In these functions, value
-- is a reply to GET, so it is false if the key does not exist.

local MARK_BROKEN = ':broken'

-- Reports whether token holds the lock. A marked token does not.
local function is_held_by(value, token)
  return value == token or (value and string.sub(value, 1, #token + 1) == token .. ' ')
end

-- Reports whether value begins with token and mark.
local function has_mark(value, token, mark)
  return value and string.sub(value, 1, #token + #mark) == token .. mark
end
