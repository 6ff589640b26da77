-- With WithMajority, the grace period counts from when a majority of the servers
-- is seen to follow this primary. From then on an earlier primary has too few
-- replicas to confirm a lease, so one period outlasts all of its leases.
--
-- Any client may begin the epoch sooner, so that time has a key of its own. Its
-- value is written once for each epoch, and clients without the option ignore it:
--
--   <the epoch key's value> <when the majority was seen, in ms since 1970>

--@include start.lua

-- Counts this server and its replicas in the text of INFO replication. A replica
-- that has reconnected can be listed twice, and redis-cli is listed with port 0.
-- Each address and port counts once, so replicas that share them, as behind NAT,
-- count as one.
local function count_servers(info)
  local count, seen = 1, {}
  for address in string.gmatch(info, 'ip=([^,]+,port=[1-9]%d*),state=online') do
    if not seen[address] then
      count, seen[address] = count + 1, true
    end
  end
  return count
end

-- Returns how many ms ago the majority was first seen in this epoch, or nil if
-- it is still missing.
local function majority_age_ms(majority_key, servers, epoch_value, info, now_ms)
  local began_ms = read_start(majority_key, epoch_value, now_ms)
  if began_ms then
    return now_ms - began_ms
  end
  if count_servers(info) > servers / 2 then
    redis.call('SET', majority_key, format_start(epoch_value, now_ms))
    return 0
  end
  redis.call('DEL', majority_key) -- fails on a replica, so that the client looks for the primary
  return nil
end
