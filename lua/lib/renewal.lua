--@include value.lua
--@include replica.lua

-- Returns the reply to a renewal whose token does not hold the lock:
-- {"broken", reason}, 0, or a replica's error.
local function renewal_failure(lock, value, token)
  if has_mark(value, token, MARK_BROKEN) then
    return {'broken', string.match(value, '\n(.*)$') or ''}
  end
  return replica_error(lock, value) or 0
end
