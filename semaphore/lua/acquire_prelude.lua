-- Replaces prelude.lua before acquire.lua and enter.lua. It also checks that
-- the caller and the current holders agree on the number of permits.
--
-- Keys:
--   as for prelude.lua
-- Arguments:
--   as for prelude.lua. The last ends in " exclusive" if the number of permits
--   must be 1 (driver.AcquireRequest.Exclusive).
-- Replies:
--   those of the lock script, or the error "PLACES are <n> now, and not <m>"
-- Retry:
--   As safe as the lock script. The prelude only frees expired permits.

local semaphore_key = KEYS[1]

--@include lib/adapter.lua
--@include lib/permits.lua

local function size_error(actual, expected)
  return {err = 'PLACES are ' .. actual .. ' now, and not ' .. expected}
end

local sem = open_semaphore(semaphore_key, ARGV)

if not sem.current and sem.resized_until == NOT_RESIZED and sem.size ~= sem.requested_size then
  local live_permit = sweep(sem)
  if live_permit then
    return size_error(sem.size, sem.requested_size)
  end
  -- No holder that used the other size is left.
  sem.size, sem.used, sem.free = sem.requested_size, 0, ''
end

if sem.exclusive then
  local permits = sem.size
  if sem.current and count_permits(sem) > sem.size then
    -- The caller was granted its permit before a Resize to fewer.
    sweep(sem)
    permits = math.max(sem.size, count_permits(sem))
  end
  if permits ~= 1 then
    return size_error(permits, 1)
  end
end

-- The lock script that follows sends all its commands through the adapter.
local redis = new_adapter(sem) -- luacheck: ignore 211
