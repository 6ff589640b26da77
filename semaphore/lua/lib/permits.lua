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
--   free           those of them that are free now, three digits each
--
-- The parameter sem is the table that open_semaphore returns.

local STATE_FIELD = 'places'
local NOT_RESIZED = '0'
local TOKEN_LENGTH = 36
local INDEX_DIGITS = 3
local INDEX_FORMAT = '%03d'

local function encode_state(sem)
  return string.format(
    '%.0f %s %.0f %.0f %s', sem.size, sem.resized_until, sem.next_expiry, sem.used, sem.free)
end

-- Counts the permits in use, including expired ones that are still stored.
local function count_permits(sem)
  return math.max(redis.call('HLEN', sem.key) - 1, 0)
end

-- Returns the permit of the token that text begins with, or nil.
local function find_permit(sem, text)
  local token = string.sub(text or '', 1, TOKEN_LENGTH)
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

-- Frees a permit. The hash is deleted with its last permit, unless it has to
-- remember a Resize.
local function free_permit(sem, permit)
  redis.call('HDEL', sem.key, permit.token)
  if sem.resized_until == NOT_RESIZED and redis.call('HLEN', sem.key) == 1 then
    redis.call('DEL', sem.key)
    sem.next_expiry, sem.used, sem.free = 0, 0, ''
    return
  end
  if permit.index < sem.size then
    sem.free = sem.free .. string.format(INDEX_FORMAT, permit.index)
  end
  redis.call('HSET', sem.key, STATE_FIELD, encode_state(sem))
end

-- Reads all permits and frees the expired ones. Returns the permit that expires
-- next, or nil, and a table of the same by status: held, kept and broken.
local function sweep(sem)
  local first, first_by_status = nil, {}
  for _, token in ipairs(redis.call('HKEYS', sem.key)) do
    local permit = find_permit(sem, token)
    if permit and permit.expires <= sem.now then
      free_permit(sem, permit)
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
  if first then
    sem.next_expiry = first.expires
    -- This may fail: it only saves the next script a sweep.
    redis.pcall('HSET', sem.key, STATE_FIELD, encode_state(sem))
  end
  return first, first_by_status
end

-- Returns the live permit that a script acts on, or nil: that of token, or else
-- that of handover_token. Inspect has no token, and gets the permit that Break
-- acts on or, with "break:now", the one that BreakNow frees.
local function select_permit(sem, token, handover_token)
  if token == '' then
    local _, first = sweep(sem)
    return first.held or first.kept or first.broken
  elseif token == 'break:now' then
    local _, first = sweep(sem)
    return first.broken or first.kept or first.held
  end
  local permit = find_permit(sem, token) or find_permit(sem, handover_token)
  if permit and permit.expires <= sem.now then
    free_permit(sem, permit)
    return nil
  end
  return permit
end

-- Loads the semaphore at key. args is the script's argument list, as described
-- in prelude.lua. Its last element is removed, so that a lock script cannot
-- mistake it for an optional argument of its own.
local function open_semaphore(key, args)
  local requested_size, mode = string.match(table.remove(args), '^(%d+) ?(%l*)$')
  local token, handover_token = args[1], args[6]

  local time = redis.pcall('TIME')
  if time.err then
    error('TIME is required for semaphores: ' .. time.err)
  end
  local now = time[1] * 1000 + math.floor(time[2] / 1000)

  local state = redis.call('HGET', key, STATE_FIELD) or (requested_size .. ' 0 0 0 ')
  local size, resized_until, next_expiry, used, free =
    string.match(state, '^(%d+) (%d+) (%d+) (%d+) (%d*)$')
  if tonumber(resized_until) <= now then
    resized_until = NOT_RESIZED
  end

  local sem = {
    -- The request.
    key = key,
    now = now,
    token = token,
    requested_size = tonumber(requested_size),
    exclusive = mode == 'exclusive',
    -- The shared state.
    size = tonumber(size),
    resized_until = resized_until,
    next_expiry = tonumber(next_expiry),
    used = tonumber(used),
    free = free,
    -- What the script is working on.
    current = nil, -- the permit that stands in for the lock key
    new_index = nil, -- reserved for the permit that is about to be written
    new_fence = nil, -- reserved during this run
  }
  sem.current = select_permit(sem, token, handover_token)
  return sem
end
