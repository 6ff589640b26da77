-- Removes and returns the entry of the next waiter, or false if there is none.
local function pop_waiter(_lock, queue_key)
  return redis.call('LPOP', queue_key)
end
