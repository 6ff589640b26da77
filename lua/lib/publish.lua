-- Publishing. Nothing here can fail a script.
--
-- A release is announced on a channel named exactly like the lock key, because
-- a suffix could hash to another slot. Scripts still take the channel as an
-- argument: a client hook may prefix every key, but never sees subscriptions.

-- The client sends this instead of a message to suppress the announcement.
local NO_MESSAGE = 'tell nobody'

-- Publishes with SPUBLISH, or with classic PUBLISH if that is refused. With
-- check_classic, it also uses PUBLISH if the channel has only classic
-- subscribers. Returns the number of receivers, or an error table.
local function publish(channel, message, check_classic)
  local receivers = redis.pcall('SPUBLISH', channel, message)
  local use_classic = type(receivers) == 'table'
  if check_classic and receivers == 0 then
    use_classic = (redis.pcall('PUBSUB', 'NUMSUB', channel)[2] or 0) > 0
  end
  if use_classic then
    receivers = redis.pcall('PUBLISH', channel, message)
  end
  return receivers
end

-- Wakes the subscribers of a released lock, and returns the script's reply:
--
--   n + 1     n subscribers received the message
--   {reason}  publishing was denied
--   {}        message is NO_MESSAGE
local function announce_release(channel, message, check_classic)
  if message == NO_MESSAGE then
    return {}
  end
  local receivers = publish(channel, message, check_classic)
  if type(receivers) == 'table' then
    return {receivers.err}
  end
  return receivers + 1
end
