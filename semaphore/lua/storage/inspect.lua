--@include ../lib/permits.lua

-- Selects the permit that Break acts on or, if purpose is "break:now", the one
-- that BreakNow frees.
local function inspect_lock(lock_key, purpose)
  local sem = load_semaphore(lock_key)
  local _, first = sweep(sem)
  if purpose == 'break:now' then
    sem.current = first.broken or first.kept or first.held
  else
    sem.current = first.held or first.kept or first.broken
  end
  return sem, lock_value(sem)
end
