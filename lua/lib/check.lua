-- A waiter's periodic check of its queue entry.

--@include enqueue.lua
--@include waiter.lua

-- Returns the position of an entry, or NOT_QUEUED.
local function find_entry(queue_key, entry)
  local index = redis.call('LPOS', queue_key, entry)
  return index and index + 1 or NOT_QUEUED
end

-- Returns the position of an entry, and a SUBSCRIPTION_ constant that says
-- whether a grant would reach its waiter.
local function check_entry(queue_key, entry)
  local position = find_entry(queue_key, entry)
  local channel = parse_entry(entry).channel
  local command = publish_command(channel)
  if position == NOT_QUEUED and command ~= 'PUBLISH' then
    local only_classic_allowed = not probe('SPUBLISH', channel) and probe('PUBLISH', channel)
    if only_classic_allowed then
      return NOT_QUEUED, SUBSCRIPTION_NEEDS_CLASSIC
    end
  end
  return position, command and SUBSCRIPTION_OK or SUBSCRIPTION_MISSING
end
