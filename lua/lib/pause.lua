-- Whether a server that has just started must pause: see restart.lua.

-- Returns the value of a field in the reply to INFO, or nil.
local function info_field(info, name)
  local _, field_end = string.find(info.err or info, '\n' .. name .. ':', 1, true)
  return field_end and string.match(info, '^%S*', field_end + 1)
end

local function is_positive(info, name)
  return (tonumber(info_field(info, name) or '') or 0) > 0
end

-- Redis 6.2 does not report this.
local function has_loaded_snapshot(persistence)
  return is_positive(persistence, 'rdb_last_load_keys_loaded')
    or is_positive(persistence, 'rdb_last_load_keys_expired')
end

-- Reports whether the server has loaded an append-only file. aof_enabled is 1 even if
-- the file was lost, so this tests its size.
local function has_loaded_aof(persistence)
  if not is_positive(persistence, 'aof_base_size') then
    return false
  elseif info_field(persistence, 'aof_last_rewrite_time_sec') == '-1' then
    return true
  end
  -- A rewrite sets the size too. The file begins with a snapshot, and a server that starts
  -- with the file on loads no other. If that snapshot was empty, a loss cannot be ruled out.
  local commands = redis.pcall('INFO', 'commandstats')
  return has_loaded_snapshot(persistence)
    and not commands.err and not info_field(commands, 'cmdstat_config|set')
end

-- Reports whether the server is a replica, which must return its own error, or
-- has been promoted after it copied the locks of a primary. A replica that has received
-- nothing since its start looks like a restarted primary, so it pauses.
local function is_or_was_replica()
  local replication, stats = redis.pcall('INFO', 'replication'), redis.pcall('INFO', 'stats')
  if info_field(replication, 'role') == 'slave' then
    return true
  elseif info_field(stats, 'total_net_repl_input_bytes') then
    return is_positive(stats, 'total_net_repl_input_bytes')
  end
  -- Only on Redis 6.2 does this show a promotion. Later, loading a snapshot sets it too.
  return is_positive(replication, 'second_repl_offset')
end

-- Returns the reply {"restart", ms, run ID}, or nil. argument is the check, and
-- server the reply to INFO server.
local function pause_refusal(argument, server, up_s)
  local pause_ms, age_ms, known_id = string.match(argument, '^(%d+) (%d+) (%S*)$')

  -- Redis truncates both its start and the present to a second. So its true uptime is
  -- between max_uptime_ms - 1000 and max_uptime_ms.
  local now_us = tonumber(info_field(server, 'server_time_usec') or '') or 999999
  local max_uptime_ms = up_s * 1000 + math.ceil(now_us % 1000000 / 1000)
  local left_ms = pause_ms - (max_uptime_ms - 1000)
  if left_ms <= 0 then
    return nil
  end

  -- Without an older client or a snapshot, this may be the server's first start.
  local persistence = redis.pcall('INFO', 'persistence')
  local restarted = tonumber(age_ms) > max_uptime_ms or has_loaded_snapshot(persistence)
  local run_id = info_field(server, 'run_id') or '-'
  if not restarted or run_id == known_id or has_loaded_aof(persistence) or is_or_was_replica() then
    return nil
  end
  return {'restart', left_ms, run_id}
end
