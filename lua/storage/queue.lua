--@include ../lib/pop.lua

-- Removes and returns the entry of the next waiter, or false if there is none.
local function pop_waiter(_lock, queue_key)
  return pop_head(queue_key)
end

-- Reports whether a waiter could be admitted beside the holder just written.
local function has_room(_lock)
  return false
end
