-- Runs the restart check alone, for the command "lock doctor". It writes nothing.
--
-- Keys:
--   none
-- Arguments:
--   1  restart check (see lib/restart.lua)
-- Replies:
--   0       a free lock would be granted
--   a list  it would be refused; see lib/restart.lua
-- Retry:
--   A retry changes nothing.

--@include lib/restart.lua

return restart_refusal(ARGV[1]) or 0
