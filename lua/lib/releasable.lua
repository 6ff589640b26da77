--@include value.lua

-- Reports whether token may release the lock: it holds it, or did until a break.
local function is_releasable_by(value, token)
  return is_held_by(value, token) or has_mark(value, token, MARK_BROKEN)
end
