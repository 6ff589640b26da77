-- Runs before a lock script from the top-level lua directory, and turns it into
-- a semaphore's script. Where that script treats the lock key as a string with
-- one token, it gets one permit of a hash. So the reasoning for a lock holds
-- for each permit: retries, delayed commands, the queue, breaks, low memory.
--
-- Keys:
--   those of the lock script; key 1 is the hash (see lib/permits.lua)
-- Arguments:
--   those of the lock script, and one more at the end. These are read here, so
--   their positions must not change:
--   1     token; for inspect.lua, empty or "break:now"
--   6     for acquire.lua, the token that hands the permit over; in other
--         scripts it must not be a token
--   last  the number of permits
-- Replies:
--   those of the lock script
-- Retry:
--   As safe as the lock script. The prelude only frees expired permits.

local semaphore_key = KEYS[1]

--@include lib/adapter.lua
--@include lib/permits.lua

local sem = open_semaphore(semaphore_key, ARGV)

-- The lock script that follows sends all its commands through the adapter.
local redis = new_adapter(sem) -- luacheck: ignore 211
