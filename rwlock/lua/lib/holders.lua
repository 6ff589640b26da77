-- The hash that stores a read-write lock. It has one field for each holder, named
-- after its token, and disappears with the last:
--
--   <expires> <side><rest>
--
--   expires  in ms, by the server's clock
--   side     "read" or "write"
--   rest     what follows the token in a lock's value (see lua/lib/value.lua)
--
-- A writer is added only to an empty hash, and nobody is added beside a writer.
-- So any one holder tells which side has the lock.
--
-- As the number of permits, a writer passes 1 and a reader 100000. A waiter ends
-- the name of its grant channel with ":write" or ":read". There are no fairness
-- windows, and pass_each.lua is not supported.
--
-- The parameter rw is the table that load_rwlock returns.

--@include time.lua

local READ = 'read'
local WRITE = 'write'

local function load_rwlock(key)
  return {
    key = key,
    now = math.floor(require_time('read-write locks') / 1000),
    current = nil, -- the holder that the script is working on
    side = nil, -- of the holder that is written next
  }
end

-- Returns the holder with that token, or nil. An expired one is deleted.
local function find_holder(rw, token)
  local field = redis.call('HGET', rw.key, token)
  if not field then
    return nil
  end
  local expires, side, rest = string.match(field, '^(%d+) (%l+)(.*)$')
  local ttl_ms = tonumber(expires) - rw.now
  if ttl_ms <= 0 then
    redis.call('HDEL', rw.key, token)
    return nil
  end
  return {token = token, ttl_ms = ttl_ms, side = side, value = token .. rest}
end

-- Returns some holder, or nil if the lock is free. Each further round deletes an
-- expired holder, so the cost per holder is constant.
local function any_holder(rw)
  local token = redis.call('HRANDFIELD', rw.key)
  while token do
    local holder = find_holder(rw, token)
    if holder then
      return holder
    end
    token = redis.call('HRANDFIELD', rw.key)
  end
  return nil
end
