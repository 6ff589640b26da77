-- Advances the fence counter by count fences, and returns the last.
local function add_fences(_lock, counter_key, count)
  -- INCRBY adds exactly, but Lua would round its reply. GET returns a string.
  redis.call('INCRBY', counter_key, count)
  return redis.call('GET', counter_key)
end

-- Returns the last fence that was reserved for the holder, or false.
local function holder_fence(_lock, counter_key)
  return redis.call('GET', counter_key)
end
