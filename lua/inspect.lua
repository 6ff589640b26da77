-- Returns the state of a lock.
--
-- Keys:
--   1  lock
--   2  fence counter; optional
--   3  wait queue; optional
-- Arguments:
--   1  read only by a semaphore (see semaphore/lua/prelude.lua)
-- Replies:
--   {value, PTTL, counter, queue length, the first 100 queue entries}
--   value is {type} if the key is not a string. Each of the last three is nil
--   if its key was not sent or the server refuses to read it.
-- Retry:
--   The script changes nothing.

local lock_key, counter_key, queue_key = KEYS[1], KEYS[2], KEYS[3]

--@include lib/replica.lua

local MAX_ENTRIES = 100

-- Returns the command's reply, or false if key is nil or the command fails.
local function try_read(command, key, ...)
  if not key then
    return false
  end
  local reply = redis.pcall(command, key, ...)
  if type(reply) == 'table' and reply.err then
    return false
  end
  return reply
end

local value = redis.pcall('GET', lock_key)
if type(value) == 'table' then
  if not string.find(value.err, 'WRONGTYPE', 1, true) then
    return value
  end
  value = {redis.call('TYPE', lock_key).ok}
end
return replica_error(lock_key, value) or {
  value,
  redis.call('PTTL', lock_key),
  try_read('GET', counter_key),
  try_read('LLEN', queue_key),
  try_read('LRANGE', queue_key, 0, MAX_ENTRIES - 1),
}
