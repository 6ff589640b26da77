-- Whether a server that has just started must be reported: see restart.lua.

--@include info.lua

-- Returns the report, or nil. argument is the check, and server is the reply to INFO server.
-- This runs for minutes after every start, so the common cases read no other section of INFO.
local function pause_report(argument, server, uptime_s, held_reply)
  local _, known_from, pause_ms, age_ms = string.find(argument, '^(%d+) (%d+) %a+')
  if known_from < #argument
    and string.find(argument, info_field(server, 'run_id') or '-', known_from + 1, true) then
    return nil
  end

  -- Redis truncates both its start and the present to a second. So its true uptime is
  -- between max_uptime_ms - 1000 and max_uptime_ms.
  local now_us = tonumber(info_field(server, 'server_time_usec') or '') or 999999
  local max_uptime_ms = uptime_s * 1000 + math.ceil(now_us % 1000000 / 1000)
  local left_ms = pause_ms - (max_uptime_ms - 1000)
  local is_new_client = tonumber(age_ms) <= max_uptime_ms
  if is_new_client and left_ms <= 0 then
    return nil
  end

--@include loaded.lua
  -- Without an older client or a snapshot, this may be the server's first start.
  local persistence = redis.pcall('INFO', 'persistence')
  if is_new_client and not has_loaded_snapshot(persistence) then
    return nil
  end
  local loaded = loaded_data(persistence)
  return loaded and {'restart', left_ms, info_field(server, 'run_id') or '-', loaded, held_reply}
end
