-- Sets the number of permits. No holder loses its permit.
--
-- Keys:
--   1  the semaphore's hash
-- Arguments:
--   1  until when this size overrides the callers', in ms by the server's clock
--   2  1 if the key may be created, else 0
--   3  the new number of permits
-- Replies:
--   1  resized, or superseded by a later Resize
--   0  the key is not a semaphore's and may not be created
-- Retry:
--   A retry sets the same size again. After a later Resize it changes nothing,
--   because its argument 1 is lower than the stored one.

local semaphore_key = KEYS[1]
local resized_until, may_create, permits = ARGV[1], ARGV[2] == '1', tonumber(ARGV[3])

--@include lib/permits.lua

local sem = load_semaphore(semaphore_key, permits)
if not may_create and not redis.call('HGET', sem.key, STATE_FIELD) then
  return 0
end
if tonumber(sem.resized_until) > tonumber(resized_until) then
  return 1
end

sweep(sem)
local in_use = {}
for _, token in ipairs(redis.call('HKEYS', sem.key)) do
  local permit = find_permit(sem, token)
  if permit then
    in_use[permit.index] = true
  end
end

sem.size = permits
sem.resized_until = resized_until
sem.used = sem.size
sem.free = ''
for index = sem.size - 1, 0, -1 do
  if not in_use[index] then
    sem.free = sem.free .. string.format(INDEX_FORMAT, index)
  end
end
redis.call('HSET', sem.key, STATE_FIELD, encode_state(sem))
keep_hash(sem, math.max(resized_until - sem.now, 1))
return 1
