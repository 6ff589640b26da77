-- Which data a server has loaded or copied since its start.

--@include info.lua

local function info_number(info, name)
  return tonumber(info_field(info, name) or '') or 0
end

-- Redis 6.2 does not report this.
local function has_loaded_snapshot(persistence)
  return info_number(persistence, 'rdb_last_load_keys_loaded') > 0
    or info_number(persistence, 'rdb_last_load_keys_expired') > 0
end

-- Reports whether the server has loaded an append-only file. aof_enabled is 1 even if
-- the file was lost, so this tests its size.
local function has_loaded_aof(persistence)
  if info_number(persistence, 'aof_base_size') <= 0 then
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

-- Reports whether the server has been promoted after it copied the locks of a primary.
-- second_repl_offset is 1 if it had copied nothing. From Redis 7 on, loading a snapshot sets
-- that offset too, so the server must also have received something since its start.
local function is_promoted_copy(replication)
  local stats = redis.pcall('INFO', 'stats')
  local received = tonumber(info_field(stats, 'total_net_repl_input_bytes') or '')
  return info_number(replication, 'second_repl_offset') > 1 and received ~= 0
end

-- Returns "all" if the server has lost no locks, and otherwise "snapshot" or "nothing".
-- Returns nil on a replica, which must return its own error.
local function loaded_data(persistence)
  local replication = redis.pcall('INFO', 'replication')
  if info_field(replication, 'role') == 'slave' then
    return nil
  elseif has_loaded_aof(persistence) or is_promoted_copy(replication) then
    return 'all'
  end
  return has_loaded_snapshot(persistence) and 'snapshot' or 'nothing'
end
