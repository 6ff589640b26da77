-- Popping the last entry deletes the wait queue. While a slot migrates, Redis
-- refuses a script every command on a missing key, even on one that the script
-- itself has deleted. So whatever follows a pop must tolerate a refusal.

local last_popped -- the queue that this run last popped

-- Removes and returns the first entry, or false if there is none. Only the first
-- pop can fail the script, which is enough to report an ACL that denies it.
local function pop_head(queue_key)
  local call = queue_key == last_popped and redis.pcall or redis.call
  last_popped = queue_key
  local entry = call('LPOP', queue_key)
  return type(entry) == 'string' and entry
end
