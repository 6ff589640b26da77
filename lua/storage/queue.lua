--@include ../lib/pop.lua

-- Removes and returns the entry of the next waiter, or false if there is none.
local function pop_waiter(_lock, queue_key)
  return pop_head(queue_key)
end
