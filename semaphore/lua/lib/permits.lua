-- The hash that stores a semaphore. Times are in ms, by the server's clock.
--
-- Each permit in use is a field named after its token:
--
--   <expires> <index> <fence><suffix>
--
--   index   which permit this is, from 0
--   suffix  what follows the token in a lock's value (see lua/lib/value.lua)
--
-- The field "places" holds the shared state:
--
--   <size> <resized until> <next expiry> <used> <free>
--
--   size           the number of permits
--   resized until  how long a size set by Resize overrides the callers'; or 0
--   next expiry    no permit expires before this time
--   used           how many indexes have ever been assigned
--   free           those of them that are free now, three digits each; any order is valid
--
-- Every token must have exactly 36 bytes, and pass_each.lua is not supported. With
-- a custom key, the queue is the sibling of kind "places" of the usual queue key:
-- see internal/schema/keys.go. A holder finds its index, which renew.lua may need,
-- in the last three digits of its fence.
--
-- The parameter sem is the table that load_semaphore returns.

--@include time.lua

local STATE_FIELD = 'places'
local NOT_RESIZED = '0'
local TOKEN_LENGTH = 36
local INDEX_DIGITS = 3
local INDEX_FORMAT = '%03d'

local function encode_state(sem)
  return string.format(
    '%.0f %s %.0f %.0f %s', sem.size, sem.resized_until, sem.next_expiry, sem.used, sem.free)
end

-- Raises the hash's TTL to ttl_ms. It writes even if that is long enough.
local function keep_hash(sem, ttl_ms)
  local longer_ms = math.max(redis.call('PTTL', sem.key), ttl_ms)
  redis.call('PEXPIRE', sem.key, string.format('%.0f', longer_ms))
end

-- Counts the permits in use, including expired ones that are still stored.
local function count_permits(sem)
  return math.max(redis.call('HLEN', sem.key) - 1, 0)
end

-- Returns the permit of the token that text begins with, or nil.
local function find_permit(sem, text)
  local token = string.sub(text, 1, TOKEN_LENGTH)
  local field = token ~= STATE_FIELD and redis.call('HGET', sem.key, token)
  if not field then
    return nil
  end
  local expires, index, fence, suffix = string.match(field, '^(%d+) (%d+) (%d+)(.*)$')
  return {
    token = token,
    expires = tonumber(expires),
    index = tonumber(index),
    fence = fence,
    suffix = suffix,
  }
end

-- Writes a permit, together with the shared state.
local function save_permit(sem, permit)
  if sem.next_expiry == 0 or permit.expires < sem.next_expiry then
    sem.next_expiry = permit.expires
  end
  local field = string.format('%.0f %.0f %s', permit.expires, permit.index, permit.fence)
  redis.call('HSET', sem.key, STATE_FIELD, encode_state(sem), permit.token, field .. permit.suffix)
end

-- Deletes a permit. The hash is deleted with its last permit, unless it has to
-- remember a Resize. Returns true if the hash remains, in which case the caller
-- must write the shared state.
local function remove_permit(sem, permit)
  redis.call('HDEL', sem.key, permit.token)
  if sem.resized_until == NOT_RESIZED and redis.call('HLEN', sem.key) == 1 then
    redis.call('DEL', sem.key)
    sem.next_expiry, sem.used, sem.free = 0, 0, ''
    return false
  end
  if permit.index < sem.size then
    -- A binary search keeps the lowest index last. A burst of grants then takes
    -- rising indexes, whose fences are close together (see storage/counter.lua).
    local low, high = 0, #sem.free / INDEX_DIGITS
    while low < high do
      local middle = math.ceil((low + high) / 2)
      local digits = string.sub(sem.free, (middle - 1) * INDEX_DIGITS + 1, middle * INDEX_DIGITS)
      if tonumber(digits) > permit.index then
        low = middle
      else
        high = middle - 1
      end
    end
    local at, digits = low * INDEX_DIGITS, string.format(INDEX_FORMAT, permit.index)
    sem.free = string.sub(sem.free, 1, at) .. digits .. string.sub(sem.free, at + 1)
  end
  return true
end

local function free_permit(sem, permit)
  if remove_permit(sem, permit) then
    redis.call('HSET', sem.key, STATE_FIELD, encode_state(sem))
  end
end

-- Reads all permits and frees the expired ones. Returns the permit that expires
-- next, or nil, and a table of the same by status: held, kept and broken.
local function sweep(sem)
  local first, first_by_status, unsaved = nil, {}, false
  for _, token in ipairs(redis.call('HKEYS', sem.key)) do
    local permit = find_permit(sem, token)
    if permit and permit.expires <= sem.now then
      unsaved = remove_permit(sem, permit)
    elseif permit then
      if not first or permit.expires < first.expires then
        first = permit
      end
      local mark = string.match(permit.suffix, '^:(%l+)')
      local status = 'held'
      if mark then
        status = mark == 'broken' and 'broken' or 'kept'
      end
      if not first_by_status[status] or permit.expires < first_by_status[status].expires then
        first_by_status[status] = permit
      end
    end
  end
  if unsaved then
    redis.call('HSET', sem.key, STATE_FIELD, encode_state(sem))
  end
  if first then
    sem.next_expiry = first.expires
    -- This may fail: it only saves the next script a sweep.
    redis.pcall('HSET', sem.key, STATE_FIELD, encode_state(sem))
  end
  return first, first_by_status
end

-- Returns the index for the permit that is about to be written. A successor
-- inherits the current one, unless Resize has removed it and another is free.
local function choose_index(sem)
  if sem.new_index then
    return sem.new_index
  end
  if sem.current and (sem.current.index < sem.size or sem.free == '') then
    return sem.current.index
  end
  if sem.free ~= '' then
    sem.new_index = tonumber(string.sub(sem.free, -INDEX_DIGITS))
    sem.free = string.sub(sem.free, 1, -INDEX_DIGITS - 1)
  else
    sem.new_index = sem.used
    sem.used = sem.used + 1
  end
  return sem.new_index
end

-- Returns the current permit as a lock's value; else false if a permit is free;
-- else any other holder's value. It reads all permits only if none is free and
-- one may have expired, which is at most about once a second.
local function lock_value(sem)
  if sem.current then
    return sem.current.token .. sem.current.suffix
  end
  if count_permits(sem) >= sem.size and sem.next_expiry <= sem.now then
    sweep(sem)
  end
  if count_permits(sem) < sem.size then
    return false
  end
  local fields = redis.pcall('HRANDFIELD', sem.key, 2) -- one may be STATE_FIELD
  local other = fields.err and sweep(sem) -- Redis 6.0 has no HRANDFIELD
  if not other then
    other = find_permit(sem, fields[1] == STATE_FIELD and fields[2] or fields[1])
  end
  return other.token .. other.suffix
end

-- Loads the semaphore at key. If that does not exist, its size is permits, which
-- a script that adds no holder may omit.
local function load_semaphore(key, permits)
  local now = math.floor(require_time('semaphores') / 1000)

  local state = redis.call('HGET', key, STATE_FIELD) or ((permits or 1) .. ' 0 0 0 ')
  local size, resized_until, next_expiry, used, free =
    string.match(state, '^(%d+) (%d+) (%d+) (%d+) (%d*)$')
  if tonumber(resized_until) <= now then
    resized_until = NOT_RESIZED
  end

  return {
    key = key,
    now = now,
    -- The shared state.
    size = tonumber(size),
    resized_until = resized_until,
    next_expiry = tonumber(next_expiry),
    used = tonumber(used),
    free = free,
    -- What the script is working on.
    token = nil, -- the caller's, if it has one
    current = nil, -- the permit that stands for the lock
    new_index = nil, -- reserved for the permit that is about to be written
    new_fence = nil, -- reserved during this run
  }
end
