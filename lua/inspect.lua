-- Returns the state of a lock.
--
-- Keys:
--   1  lock
--   2  fence counter; optional
--   3  wait queue; optional
-- Arguments:
--   1  "", or "break:now" for the permit of a semaphore that BreakNow frees
-- Replies:
--   {value, PTTL, the holder's last fence, queue length, the first 100 queue entries}
--   value is {type} if the key is not a string. Each of the last three is nil
--   if its key was not sent or the server refuses to read it. A read-write lock
--   adds a sixth element, with {value, PTTL} for each reader.
-- Retry:
--   The script changes nothing, except that it may delete expired fields of a hash.

local lock_key, counter_key, queue_key = KEYS[1], KEYS[2], KEYS[3]
local purpose = ARGV[1]

--@include lib/replica.lua
--@include storage/counter.lua
--@include storage/inspect.lua
--@include storage/lock.lua

local MAX_ENTRIES = 100

-- Returns the result of read, or false if key is nil or the read fails.
local function try_read(key, read)
  if not key then
    return false
  end
  local ok, reply = pcall(read)
  return ok and reply
end

local lock, value, failure, readers = inspect_lock(lock_key, purpose)
return failure or replica_error(lock, value) or {
  value,
  lock_ttl_ms(lock),
  try_read(counter_key, function() return holder_fence(lock, counter_key) end),
  try_read(queue_key, function() return redis.call('LLEN', queue_key) end),
  try_read(queue_key, function() return redis.call('LRANGE', queue_key, 0, MAX_ENTRIES - 1) end),
  readers,
}
