-- Returns the server's time in microseconds, or fails the script with an error
-- that names the feature. Some managed servers refuse TIME in scripts.
local function require_time(feature)
  local time = redis.pcall('TIME')
  if time.err then
    error('TIME is required for ' .. feature .. ': ' .. time.err)
  end
  return time[1] * 1000000 + time[2]
end
