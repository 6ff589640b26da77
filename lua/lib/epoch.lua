-- An epoch is a span of time in which the server has lost no data. The value of
-- the epoch key is
--
--   <master_replid> <when the epoch began, in ms since 1970>
--
-- A flush removes the key. A restart or a promotion changes the server's
-- replication ID, so an old copy of the key no longer matches.

local function epoch_error(cause)
  return {err = 'NOEPOCH scripts need INFO replication and TIME: ' .. cause}
end

-- Returns the age of the epoch in ms, and begins a new one if locks may have
-- been lost. If the server cannot tell, it returns nil and an error reply.
local function epoch_age_ms(epoch_key)
  local ID_FIELD = 'master_replid:'

  local info, time = redis.pcall('INFO', 'replication'), redis.pcall('TIME')
  if type(info) ~= 'string' or time.err then
    return nil, epoch_error(info and info.err or time.err or 'INFO failed')
  end
  local _, field_end = string.find(info, ID_FIELD, 1, true)
  local id = field_end and string.match(info, '^%x+', field_end + 1)
  if not id then
    return nil, epoch_error('INFO has no master_replid')
  end
  local now_ms = time[1] * 1000 + math.floor(time[2] / 1000)

  local stored_id, began_ms = string.match(redis.call('GET', epoch_key) or '', '^(%x+) (%d+)$')
  -- If the clock was set back, starting over bounds the wait.
  if stored_id == id and now_ms >= tonumber(began_ms) then
    return now_ms - began_ms
  end
  redis.call('SET', epoch_key, string.format('%s %.0f', id, now_ms))
  return 0
end
