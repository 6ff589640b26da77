--@include ../lib/holders.lua

-- Selects the holder that lasts longest, preferring one without a mark. The
-- fourth result has {value, ms} for each reader.
local function inspect_lock(lock_key, _purpose)
  local rw, readers = load_rwlock(lock_key), {}
  local longest, longest_unmarked
  for _, token in ipairs(redis.call('HKEYS', lock_key)) do
    local holder = find_holder(rw, token)
    if holder then
      local marked = string.sub(holder.value, #token + 1, #token + 1) == ':'
      if not longest or holder.ttl_ms > longest.ttl_ms then
        longest = holder
      end
      if not marked and (not longest_unmarked or holder.ttl_ms > longest_unmarked.ttl_ms) then
        longest_unmarked = holder
      end
      if holder.side == READ then
        readers[#readers + 1] = {holder.value, holder.ttl_ms}
      end
    end
  end
  rw.current = longest_unmarked or longest
  return rw, rw.current and rw.current.value or false, nil, readers
end
