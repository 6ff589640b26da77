-- A plain lock is a string with a TTL. For its format, see ../lib/value.lua.
--
-- This directory has all that differs between a lock and a semaphore. A
-- semaphore runs the same scripts with the files of semaphore/lua/storage, which
-- define the same functions for one permit. Parameters that start with an
-- underscore matter only there. A read-write lock does the same for one holder.
--
-- A TTL is passed as a string, like every number that a script computes for a
-- command. Redis 7.2.4 would send the number 100000000 as "1e+8".

-- Returns the lock, which the other functions take, and its value, or false if
-- it is free. A third result is an error reply that refuses an acquire.
local function open_lock(lock_key, _token, _handover_token, _permits, _exclusive)
  return lock_key, redis.call('GET', lock_key)
end

local function lock_ttl_ms(lock_key)
  return redis.call('PTTL', lock_key)
end

local function expire_lock(lock_key, ttl_ms)
  redis.call('PEXPIRE', lock_key, ttl_ms)
end

local function write_lock(lock_key, value, ttl_ms)
  redis.call('SET', lock_key, value, 'PX', ttl_ms)
end

local function delete_lock(lock_key)
  redis.call('DEL', lock_key)
end
