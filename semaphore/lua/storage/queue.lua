--@include ../lib/permits.lua

-- Pops the next waiter that may be granted a permit. It drops entries whose
-- token already holds one, because a second grant would shorten that lease.
local function pop_waiter(sem, queue_key)
  if sem.current and count_permits(sem) > sem.size then
    return false -- Resize has left more holders than permits
  end
  local entry = redis.call('LPOP', queue_key)
  while entry and find_permit(sem, entry) do
    entry = redis.call('LPOP', queue_key)
  end
  return entry
end
