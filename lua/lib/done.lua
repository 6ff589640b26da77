--@include holder.lua

-- Returns a refusal of restart.lua for a waiter. If the lock's value is a done mark, the
-- report's last element is "done", because the mark may expire before the pause ends.
local function with_done_mark(refusal, value)
  if refusal[1] == 'restart' and value and string.find((describe_holder(value)), '^%x+ done$') then
    refusal[5] = 'done'
  end
  return refusal
end
