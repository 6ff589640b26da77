--@include ../lib/permits.lua
--@include ../lib/pop.lua

-- Pops the next waiter that may be granted a permit. It drops entries whose
-- token already holds one, because a second grant would shorten that lease.
local function pop_waiter(sem, queue_key)
  if sem.current and count_permits(sem) > sem.size then
    return false -- Resize has left more holders than permits
  end
  local entry = pop_head(queue_key)
  while entry and find_permit(sem, entry) do
    entry = pop_head(queue_key)
  end
  return entry
end

-- Reports whether a permit is free.
local function has_room(sem)
  return count_permits(sem) < sem.size
end
