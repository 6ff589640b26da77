-- Like open_lock, for a caller that has no token. If the key is not a string,
-- the value is {type}.
local function inspect_lock(lock_key, _purpose)
  local value = redis.pcall('GET', lock_key)
  if type(value) ~= 'table' then
    return lock_key, value
  end
  if string.find(value.err, 'WRONGTYPE', 1, true) then
    return lock_key, {redis.call('TYPE', lock_key).ok}
  end
  return lock_key, false, value
end
