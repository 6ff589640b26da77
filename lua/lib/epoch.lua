-- An epoch is a span of time in which no loss of data was detected. The value
-- of the epoch key is
--
--   <master_replid> <when the epoch began, in ms since 1970>
--
-- A flush removes the key. A restart or a promotion normally changes the
-- server's replication ID, so an old copy of the key no longer matches. A
-- cluster replica that restarts from a snapshot and is promoted before it has a
-- primary's address keeps the ID: see docs/operations.md.

-- Returns the age of the epoch in ms, and begins a new one if locks may have
-- been lost. If the server cannot tell, it returns nil and an error reply.
local function epoch_age_ms(epoch_key)
  local ID_FIELD, ID_LENGTH = 'master_replid:', 40 -- a pattern would be much slower

  local info, time = redis.pcall('INFO', 'replication'), redis.pcall('TIME')
  local field = type(info) == 'string' and string.find(info, ID_FIELD, 1, true)
  if not field or time.err then
    local cause = type(info) == 'table' and info.err or time.err or 'INFO has no master_replid'
    return nil, {err = 'NOEPOCH scripts need INFO replication and TIME: ' .. cause}
  end
  local id = string.sub(info, field + #ID_FIELD, field + #ID_FIELD + ID_LENGTH - 1)
  local now_ms = time[1] * 1000 + math.floor(time[2] / 1000)

  local stored = redis.call('GET', epoch_key) or ''
  local began_ms = string.sub(stored, 1, #id) == id and tonumber(string.sub(stored, #id + 2))
  if began_ms and began_ms <= now_ms then -- if the clock was set back, start over
    return now_ms - began_ms
  end
  redis.call('SET', epoch_key, string.format('%s %.0f', id, now_ms))
  return 0
end
