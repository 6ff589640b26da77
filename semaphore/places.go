package semaphore

// places is Lua that goes before each script of package lock, and lets several tokens have a key. It stands between that script and
// Redis: where the script takes the lock's key for a string with one token, it gets one place of a hash. So what was thought through
// for a lock holds for each place: repeats, late copies, the queue, breaks, memory that is short.
//
// The last argument is how many places there are. The key is a hash. A field that is called as a token says until when that has its place, in
// ms by the server's clock; which place it is; its fence; and what stands behind the token in a lock's value. The field "places" says how many
// there are, until when Resize has said so (0: it has not), an instant before which none comes free by itself, how many were ever used, and which
// of those are free, each in three digits.
//
// A script finds its own token; or a free place; or else, as all are taken, any other token. Only then, and only if one may have come
// free by itself, all are looked at: once in a second, at most.
//
// Inspect has no token, and finds the permit that Break acts on or, with the
// argument "break:now", the one that BreakNow frees. The last argument ends in
// " exclusive" for driver.AcquireRequest.Exclusive.
//
// Fences are counted for all places together. The last three digits of each are its place.
const places = `
local server, redis = redis, {sha1hex = redis.sha1hex}
local key, size, mode = KEYS[1], string.match(table.remove(ARGV), '^(%d+) ?(%l*)$')
local now = server.pcall('TIME')
if now.err then
  error('TIME is required for semaphores: ' .. now.err)
end
now = now[1] * 1000 + math.floor(now[2] / 1000)

local state = server.call('HGET', key, 'places') or size .. ' 0 0 0 '
local count, resized, soonest, used, free = string.match(state, '^(%d+) (%d+) (%d+) (%d+) (%d*)$')
count, soonest, used = tonumber(count), tonumber(soonest), tonumber(used)
if tonumber(resized) <= now then
  resized = '0'
end
state = function()
  return string.format('%.0f %s %.0f %.0f %s', count, resized, soonest, used, free)
end

local function find(token) -- or a value that begins with one
  token = string.sub(token or '', 1, 36)
  local field = token ~= 'places' and server.call('HGET', key, token)
  if field then
    local ends, place, fence, text = string.match(field, '^(%d+) (%d+) (%d+)(.*)$')
    return {token = token, ends = tonumber(ends), place = tonumber(place), fence = fence, text = text}
  end
end

local function leave(one)
  server.call('HDEL', key, one.token)
  if resized == '0' and server.call('HLEN', key) == 1 then
    server.call('DEL', key)
    soonest, used, free = 0, 0, ''
    return
  end
  if one.place < count then
    free = free .. string.format('%03d', one.place)
  end
  server.call('HSET', key, 'places', state())
end

-- Drops expired permits. Returns the one that ends first: of all, and by status.
local function lookAtAll()
  local first, firstOf = nil, {}
  for _, token in ipairs(server.call('HKEYS', key)) do
    local one = find(token)
    if one and one.ends <= now then
      leave(one)
    elseif one then
      if not first or one.ends < first.ends then
        first = one
      end
      local mark = string.match(one.text, '^:(%l+)')
      local status = mark == 'broken' and mark or mark and 'kept' or 'held'
      if not firstOf[status] or one.ends < firstOf[status].ends then
        firstOf[status] = one
      end
    end
  end
  if first then
    soonest = first.ends
    server.pcall('HSET', key, 'places', state()) -- only spares the next a look
  end
  return first, firstOf
end

local mine
if ARGV[1] == 'break:now' then
  local _, first = lookAtAll()
  mine = first.broken or first.kept or first.held
elseif ARGV[1] then
  mine = find(ARGV[1]) or find(ARGV[6]) -- a lock that is handed over
  if mine and mine.ends <= now then
    leave(mine)
    mine = nil
  end
else
  local _, first = lookAtAll()
  mine = first.held or first.kept or first.broken
end

local function taken()
  return math.max(server.call('HLEN', key) - 1, 0)
end

local chosen
local function choose() -- who takes a place over keeps it, but where Resize has done away with it and there is another
  if mine and not chosen and (mine.place < count or free == '') then
    return mine.place
  end
  if not chosen and free ~= '' then
    chosen, free = tonumber(string.sub(free, -3)), string.sub(free, 1, -4)
  elseif not chosen then
    chosen, used = used, used + 1
  end
  return chosen
end

local function write(one)
  if soonest == 0 or one.ends < soonest then
    soonest = one.ends
  end
  local field = string.format('%.0f %.0f %s', one.ends, one.place, one.fence) .. one.text
  server.call('HSET', key, 'places', state(), one.token, field)
end

local raised
local lock = {
  GET = function()
    if mine then
      return mine.token .. mine.text
    end
    if taken() >= count and soonest <= now then
      lookAtAll()
    end
    if taken() < count then
      return false
    end
    local some = server.pcall('HRANDFIELD', key, 2)
    local one = some.err and lookAtAll() or find(some[1] == 'places' and some[2] or some[1]) -- Redis 6.0 does not know the command
    return one.token .. one.text
  end,
  PTTL = function()
    if mine and ARGV[1] and mine.token ~= ARGV[1] and taken() < count then
      return 1 -- the next in line has got one, and there is another
    end
    return math.max((mine and mine.ends or soonest) - now, 1)
  end,
  PEXPIRE = function(ms)
    ms = tonumber(ms)
    server.call('PEXPIRE', key, math.max(server.call('PTTL', key), ms)) -- first, as it works when memory is short: then the next does, too
    mine.ends = now + ms
    write(mine)
  end,
  SET = function(value, _, ms, ifFree)
    if ifFree then
      return server.call('HSETNX', key, 'places', '') -- changes nothing
    end
    local one = {token = string.sub(value, 1, 36), text = string.sub(value, 37), ends = now + ms}
    local same = mine and mine.token == one.token
    one.place = same and mine.place or choose()
    one.fence = raised or same and mine.fence or '0'
    write(one)
    if server.call('PTTL', key) < tonumber(ms) then
      server.call('PEXPIRE', key, ms)
    end
    if mine and not same then
      server.call('HDEL', key, mine.token)
    end
    mine, chosen = one, nil
    return {ok = 'OK'}
  end,
  DEL = function()
    if not mine then
      return server.call('HDEL', key, '') -- changes nothing
    end
    leave(mine)
    mine = nil
    return 1
  end,
}

local others = {
  INCRBY = function(counter, by)
    local last = server.call('GET', counter) or '0'
    server.call('INCRBY', counter, by * 1000 + choose() - tonumber(string.sub(last, -3)))
    raised = server.call('GET', counter)
  end,
  GET = function(counter)
    if mine and not raised then
      return mine.fence ~= '0' and mine.fence
    end
    return server.call('GET', counter)
  end,
  SET = function(counter, floor)
    local last = server.call('GET', counter) or '0'
    if #floor > #last or #floor == #last and floor > last then
      server.call('SET', counter, floor)
    end
  end,
  LPOP = function(queue)
    local entry
    repeat -- drop entries whose token holds a permit: a second grant would shorten it
      entry = not (mine and taken() > count) and server.call('LPOP', queue) -- after Resize there may be too many
    until not entry or not find(entry)
    return entry
  end,
}

redis.call = function(command, ...)
  local first = ...
  if first == key and lock[command] then
    return lock[command](select(2, ...))
  elseif first ~= key and others[command] then
    return others[command](...)
  end
  return server.call(command, ...)
end
redis.pcall = function(...)
  local ok, reply = pcall(redis.call, ...)
  if ok or type(reply) == 'table' then
    return reply
  end
  return {err = reply}
end
`

// agreed is Lua that goes behind places in the scripts that take one: they only do so if all use the same number.
// An exclusive request also needs that number to be 1.
const agreed = `
if not mine and resized == '0' and count ~= tonumber(size) then
  if lookAtAll() then
    return {err = 'PLACES are ' .. count .. ' now, and not ' .. size}
  end
  count, used, free = tonumber(size), 0, '' -- nobody is there who used the other number
end
if mode == 'exclusive' then
  local permits = count
  if mine and taken() > count then -- granted before a Resize to fewer permits
    lookAtAll()
    permits = math.max(count, taken())
  end
  if permits ~= 1 then
    return {err = 'PLACES are ' .. permits .. ' now, and not 1'}
  end
end
`

// resize is Lua that goes behind places.
//
//	KEYS   lock
//	ARGV   until when this holds, in ms by the server's clock; 1 if the key may be
//	       created, else 0; and, as always, how many places there are to be
//	reply  1, or 0 if the key is not a semaphore's and may not be created
//
// A repeat changes nothing, nor does a late copy after another Resize.
const resize = `
if ARGV[2] ~= '1' and not server.call('HGET', key, 'places') then
  return 0
end
if tonumber(resized) > tonumber(ARGV[1]) then
  return 1
end
lookAtAll()
local has = {}
for _, token in ipairs(server.call('HKEYS', key)) do
  local one = find(token)
  if one then
    has[one.place] = true
  end
end
count, resized, used, free = tonumber(size), ARGV[1], tonumber(size), ''
for place = count - 1, 0, -1 do
  free = free .. (has[place] and '' or string.format('%03d', place))
end
server.call('HSET', key, 'places', state())
server.call('PEXPIRE', key, math.max(server.call('PTTL', key), ARGV[1] - now, 1))
return 1
`
