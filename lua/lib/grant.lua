-- Granting the lock to a queued waiter, which receives the message
--
--   <token> +<ttl in ms> <fence>
--
-- A published grant is never revoked. Subscriber counts cover one node, while
-- replicas deliver messages too, so a count of 0 does not prove that nobody
-- received the grant. The count is only used beforehand, to skip dead waiters.
-- The "+" marks the grant as final: see readGrant in package redisstore.

--@include counter.lua
--@include publish.lua
--@include queue.lua
--@include waiter.lua

-- Outcomes of grant_next.
local GRANTED = 'granted'
local GRANT_FAILED = 'failed' -- not written or published; the key is deleted
local NOBODY_AHEAD = 'nobody' -- no other waiter is next; the key is unchanged

-- The next waiter needs a fence, and the script was not given the counter. The
-- waiter keeps its position. Scripts reply with this string, and the client
-- repeats the command with that key. Unfenced clients don't send it unasked,
-- because their ACL may deny it.
local NEED_COUNTER = 'need counter'

-- Writes the grant for one waiter, and publishes it with command. Reports
-- whether both succeeded. If not, the lock key is deleted.
local function grant(lock_key, counter_key, waiter, command)
  local reserved, fence = true, NO_FENCE
  if waiter.fence_count ~= '0' then
    reserved, fence = pcall(reserve_fences, counter_key, waiter.fence_count, waiter.fence_mode)
  end

  local value = waiter.token
  if waiter.owner ~= '' then
    -- Without TIME, the grant is dated from when the wait began.
    local acquired = redis.pcall('TIME')[1] or waiter.since
    value = value .. ' ' .. acquired .. ' ' .. waiter.owner
  end
  local written = reserved and redis.pcall('SET', lock_key, value, 'PX', waiter.ttl_ms)
  if not written or written.err then
    redis.call('DEL', lock_key)
    redis.pcall(command, waiter.channel, TRY_MESSAGE)
    return false
  end

  local message = waiter.token .. ' +' .. waiter.ttl_ms .. ' ' .. fence
  if type(redis.pcall(command, waiter.channel, message)) == 'table' then
    redis.call('DEL', lock_key) -- refused, so nothing was published
    return false
  end
  return true
end

-- Grants the lock to the first subscribed waiter, and drops the entries before
-- it. Returns the outcome and, with GRANTED, the new holder's token.
--
-- head is the entry that the caller has popped, or false if the queue is empty.
-- An entry with own_token ends the search without a grant: the caller takes the
-- lock itself. counter_key and own_token may be nil.
local function grant_next(lock_key, queue_key, counter_key, head, own_token)
  while head do
    local waiter = parse_entry(head)
    if waiter.token == own_token then
      return NOBODY_AHEAD
    end
    local command = publish_command(waiter.channel)
    if command then
      if waiter.fence_count ~= '0' and not counter_key then
        restore_head(queue_key, head)
        return NEED_COUNTER
      end
      if grant(lock_key, counter_key, waiter, command) then
        return GRANTED, waiter.token
      end
      return GRANT_FAILED
    end
    publish(waiter.channel, TRY_MESSAGE) -- it may be subscribed on a replica
    head = redis.call('LPOP', queue_key)
  end
  return NOBODY_AHEAD
end
