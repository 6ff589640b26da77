-- Returns the value of a field in the reply to INFO, or nil.
local function info_field(info, name)
  local _, field_end = string.find(info.err or info, '\n' .. name .. ':', 1, true)
  return field_end and string.match(info, '^%S+', field_end + 1)
end
