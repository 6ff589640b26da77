package lock

import (
	"github.com/redis/go-redis/v9"

	"github.com/lock/lock/driver"
	"github.com/lock/lock/internal/call"
	"github.com/lock/lock/internal/node"
)

// Store keeps leases: it is to a Locker what a slog.Handler is to a Logger. Users call a Locker; package driver has what those
// need who write a Store. It is experimental until v1.
type Store = driver.Store

// Info is what Locker.Inspect tells of a lock. For its fields: go doc driver.Info.
type Info = driver.Info

// NewStore returns the Store that keeps each key on one primary: what New uses, and what a quorum is composed of. It panics on a
// client that can't carry a lock: nil, a redis.Ring, a redis.AutoPipeliner, or a struct that embeds one of these.
func NewStore(rdb redis.UniversalClient) Store {
	return node.New(rdb, &scripts)
}

var scripts = node.Scripts{
	Acquire: acquireScript, Enter: enterScript,
	Renew: renewScript, Prolong: prolongScript,
	Release: releaseScript, Hold: holdScript, Pass: passScript, PassEach: passEachScript,
	Raise:   raiseScript,
	Inspect: inspectScript, Break: breakScript,
}

// requireTime is Lua that sets the local t to the server's time, or fails the
// script with the reason. Some managed servers refuse TIME in scripts.
const requireTime = `
    local t = redis.pcall('TIME')
    if t.err then
      error('TIME is required for clock fencing: ' .. t.err)
    end
`

// raise is Lua that raises the fence counter, a key: by a number, from at least floor and, if mode says so, from the server's
// clock in microseconds; the local fence is then the counter, as a string. Fences travel as strings and are compared by
// length and then bytes, as Lua's numbers are exact up to 2^53 only; INCRBY adds exactly.
const raise = `
  if mode == 'clock' then
` + requireTime + `
    local now = string.format('%.0f', t[1] * 1000000 + t[2] - 1)
    if #now > #floor or (#now == #floor and now > floor) then
      floor = now
    end
  end
  local last = floor ~= '0' and redis.call('GET', counter) or '0'
  if #floor > #last or (#floor == #last and floor > last) then
    redis.call('SET', counter, floor)
  end
  redis.call('INCRBY', counter, by)
  fence = redis.call('GET', counter)
`

// refusal is Lua that ends a script which has found another value than the token, or none, with the READONLY error of a
// replica: a replica answers reads, although it may be behind, so the script tries a write that changes nothing. Then
// nothing has been learnt. On a primary the script goes on.
const refusal = `
  local probe
  if value then
    probe = redis.pcall('SET', KEYS[1], '', 'PX', 1, 'NX')
  else
    probe = redis.pcall('DEL', KEYS[1])
  end
  if type(probe) == 'table' and probe.err and string.find(probe.err, 'READONLY', 1, true) then
    return probe
  end
`

// find is Lua that begins a script: it looks whether the key has the token. A value is a token, and may go on with who holds the lock:
// " ", the time in seconds since 1970, " ", and the text of WithOwner. Where somebody has broken the lock, ":broken" stands behind the
// token, and the reason after a line break at the end.
const find = `
local value = redis.call('GET', KEYS[1])
local mine = value == ARGV[1] or value and string.sub(value, 1, #ARGV[1] + 1) == ARGV[1] .. ' '
local function broken()
  return value and string.sub(value, 1, #ARGV[1] + 7) == ARGV[1] .. ':broken'
end
`

// whose is Lua that tells who a value says has the lock: the start of its token's hash, and what stands behind the token, or " done" if
// it is a done mark; then the version of the token, if it is one of this library.
const whose = `
local function holder(value)
  local token, version, mark, text = string.match(value .. ' ', '^(%x+%-%x+%-([48])%x+%-%x+%-%x+):?(%l*) (.*)$')
  text = mark == 'done' and ' done' or mark ~= 'kept' and text and #text > 0 and ' ' .. string.sub(text, 1, -2) or ''
  return string.sub(redis.sha1hex(token or value), 1, 16) .. text, version
end
`

// notMine ends a script that has found another value than the token, or none.
const notMine = refusal + `
return 0
`

// notRenewed is notMine for a script that renews: where somebody has broken the lock it returns that, and the reason.
const notRenewed = `
if broken() then
  return {'broken', string.match(value, '\n(.*)$') or ''}
end
` + notMine

// acquireScript takes a lease.
//
//	KEYS   lock [, fence counter]
//	ARGV   token, TTL in ms, what to write behind the token [, how many fences, "counter" or "clock" [, the token that hands it over]]
//	reply  held by another, or not handed over: {its PTTL, what the function holder says}; granted: the last of the fences, as a string; granted to the same token
//	       before: {the counter}
//
// A repeat finds its own token and changes nothing but a TTL that is too short. The counter rises before the key is
// set: if it can't rise there is no lock, and numbers that nobody got are only skipped.
var acquireScript = call.NewScript("acquire", whose+find+`
local from = ARGV[6]
if from and (value == from or value and string.sub(value, 1, #from + 1) == from .. ' ') then
  value = false
elseif not mine and (value or from) then
  if ARGV[5] == 'clock' then -- fail now, not after the wait
`+requireTime+`
  end
`+refusal+`
  return {redis.call('PTTL', KEYS[1]), (holder(value or ''))}
end
if value then
  if redis.call('PTTL', KEYS[1]) < tonumber(ARGV[2]) then
    redis.call('PEXPIRE', KEYS[1], ARGV[2])
  end
end
local fence = '0'
if KEYS[2] then
  fence = value and redis.call('GET', KEYS[2])
end
if not fence then
  local counter, by, floor, mode = KEYS[2], ARGV[4], '0', ARGV[5]
`+raise+`
end
if value then
  return {fence}
end
redis.call('SET', KEYS[1], ARGV[1] .. ARGV[3], 'PX', ARGV[2])
return fence
`)

// renewScript raises the TTL of a lease.
//
//	KEYS   lock
//	ARGV   token, TTL in ms
//	reply  1; 0 if the key is gone or another's; {"broken", the reason} if somebody has broken the lock
//
// A repeat, also a late one, never shortens a TTL, and does nothing once the token is gone.
var renewScript = call.NewScript("renew", find+`
if mine then
  if redis.call('PTTL', KEYS[1]) < tonumber(ARGV[2]) then
    redis.call('PEXPIRE', KEYS[1], ARGV[2])
  end
  return 1
end
`+notRenewed)

// prolongScript raises the TTL of a lease that several grants are to share, reserves their fences and asks who else
// wants the lock: who listens, or stands in the queue.
//
//	KEYS   lock [, fence counter] [, queue]
//	ARGV   token, TTL in ms, channel, "queue" or "" [, how many fences, the highest known, "counter" or "clock"]
//	reply  {how many others, or -1 if the server does not tell; the last of the fences as a string}; else as that of renewScript
//
// A repeat reserves other numbers, above; those of a reply that was lost are only skipped.
var prolongScript = call.NewScript("prolong", find+`
if mine then
  local fence = '0'
  if ARGV[5] then
    local counter, by, floor, mode = KEYS[2], ARGV[5], ARGV[6], ARGV[7]
`+raise+`
  end
  if redis.call('PTTL', KEYS[1]) < tonumber(ARGV[2]) then
    redis.call('PEXPIRE', KEYS[1], ARGV[2])
  end
  local listeners = redis.pcall('PUBSUB', 'SHARDNUMSUB', ARGV[3])
  if listeners.err then
    listeners = redis.pcall('PUBSUB', 'NUMSUB', ARGV[3])
  end
  local waiting = ARGV[4] == 'queue' and redis.call('LLEN', KEYS[#KEYS]) or 0
  return {listeners.err and -1 or listeners[2] + waiting, fence}
end
`+notRenewed)

// tell is Lua that ends a script: it wakes those who listen to the channel, and returns how many they are plus one, or a list
// with the reason why they were not told. The channel has the name of the key, as a suffix could lie in another slot. It is an
// argument, as a hook of the client may write a prefix in front of each key, but never sees what is subscribed to. Nothing
// it does can fail the script.
//
// It uses classic pub/sub if SPUBLISH is refused. In releaseScript, which has three
// arguments and no queue to serve, it also does so for classic subscribers.
const tell = `
  if ARGV[2] == 'tell nobody' then
    return {}
  end
  local told = redis.pcall('SPUBLISH', ARGV[3], ARGV[2])
  if type(told) == 'table' or
      told == 0 and #ARGV == 3 and (redis.pcall('PUBSUB', 'NUMSUB', ARGV[3])[2] or 0) > 0 then
    told = redis.pcall('PUBLISH', ARGV[3], ARGV[2])
  end
  if type(told) == 'table' then
    return {told.err}
  end
  return told + 1
`

// releaseScript ends a lease, also one that somebody has broken.
//
//	KEYS   lock
//	ARGV   token, what to tell or "tell nobody", channel
//	reply  what tell returns, or 0 if the key is gone or another's
//
// A repeat answers 0: who sends it again has to remember that the first may have worked.
var releaseScript = call.NewScript("release", find+`
if mine or broken() then
  redis.call('DEL', KEYS[1])
`+tell+`
end
`+notMine)

// holdScript ends a lease but leaves the key for a while, with a mark after the
// token so that no late renewal matches: ":done" for Once, ":kept" for WithMinHold.
// A broken lock is deleted instead. A done mark dequeues and wakes every waiter;
// otherwise only the first has to learn when the key expires.
//
//	KEYS   lock [, queue]
//	ARGV   token, what to tell or "tell nobody", channel, how long in ms, mark
//	reply  what tell returns; 0 if the key is gone or another's, or if a break
//	       prevented a done mark
//
// A repeat finds the mark and succeeds as well. PEXPIRE comes first because a
// server that is out of memory accepts SET only after another write.
var holdScript = call.NewScript("hold", give+find+`
local marked, done = ARGV[1] .. ARGV[5], ARGV[5] == ':done'
local function notify()
  local entry = KEYS[2] and redis.call('LPOP', KEYS[2])
  while entry do
    local channel = parts(entry)
    redis.pcall(subscribed(channel) or 'SPUBLISH', channel, 'try')
    if not done then
      redis.call('LPUSH', KEYS[2], entry)
      redis.call('PEXPIRE', KEYS[2], 10000)
      break
    end
    entry = redis.call('LPOP', KEYS[2])
  end
`+tell+`
end
if mine then
  redis.call('PEXPIRE', KEYS[1], ARGV[4])
  redis.call('SET', KEYS[1], marked .. string.sub(value, #ARGV[1] + 1), 'PX', ARGV[4])
elseif broken() then
  redis.call('DEL', KEYS[1])
  local reply = notify()
  return done and 0 or reply
end
if mine or value and string.sub(value, 1, #marked) == marked then
  return notify()
end
`+notMine)

// give is Lua for scripts whose KEYS are lock, queue [, fence counter].
//
// The function give grants the lock to the first subscribed waiter and returns
// its token. It starts with place, if the caller has popped an entry already. An
// entry with the token mine is returned without a grant. It returns nil, with
// the key unchanged, if nobody is left; and false, with the key deleted, if the
// grant could not be written or published. If the waiter needs a fence and KEYS
// has no counter, it keeps its position and give returns NEED_COUNTER: the client
// then repeats the command with that key. Unfenced clients don't send the key
// unasked, because their ACL may deny it.
//
// A queue entry holds the token, the TTL of the grant, how many fences to reserve
// and how, when the wait began, the length of the WithOwner text, that text, and
// the waiter's channel.
//
// A published grant is never revoked. Subscriber counts cover one node, while
// replicas deliver messages too, so a count of 0 does not prove that nobody
// received the grant. The count is only used beforehand, to skip dead waiters.
// The "+" in the message marks the grant as final: see readGrant in package node.
//
// The function subscribed returns the command that reaches this node's subscriber
// on a channel, SPUBLISH or PUBLISH, or false if there is none. So a grant follows
// the waiter's choice, whatever either side was refused. If PUBSUB is refused, it
// counts the receivers of a probe: a grant to the token "-", which belongs to no
// waiter of any version. That comes second, as PUBLISH counts pattern subscribers
// too. If everything is refused, it assumes a subscriber.
//
// ajar tells for how many more ms the lock is to be left free although others wait in line: for clients that only ask now and then or,
// if they are there, for those that listen to releases. That is for some time in each period, by the server's clock.
// Without TIME there is no such window, and a grant is dated from when its wait began.
const give = `
local NEED_COUNTER = 'need counter'
local function ajar(others)
  local now = redis.pcall('TIME')
  if now.err then
    return 0
  end
  now = now[1] * 1000000 + now[2]
  local left, open = 2000000 - now % 2000000, 40000
  if others ~= '' then
    left, open = 5000000 - now % 5000000, 300000
    if others == 'listen' and left >= open then
      left, open = 50000 - now % 50000, 3000
    end
  end
  return left < open and math.ceil(left / 1000) or 0
end
local function say(channel, text)
  local heard = redis.pcall('SPUBLISH', channel, text)
  if type(heard) == 'table' then
    heard = redis.pcall('PUBLISH', channel, text)
  end
  return heard
end
local function probe(publish, channel)
  local receivers = redis.pcall(publish, channel, '- 0 0')
  return type(receivers) == 'number' and receivers
end
local function subscribed(channel)
  local sharded = redis.pcall('PUBSUB', 'SHARDNUMSUB', channel)[2] or probe('SPUBLISH', channel)
  if sharded and sharded > 0 then
    return 'SPUBLISH'
  end
  local classic = redis.pcall('PUBSUB', 'NUMSUB', channel)[2] or probe('PUBLISH', channel)
  return (classic or sharded) ~= 0 and 'PUBLISH'
end
local function count(counter, by, mode)
  local floor, fence = '0'
` + raise + `
  return fence
end
local function parts(place)
  local token, lasts, by, mode, since, length, rest = string.match(place, '^(%S+) (%d+) (%d+) (%a*) (%d+) (%d+) (.+)$')
  if not rest then
    return '', '-', '1', '0', '', '' -- not one of ours: nobody hears of it, so the next gets the lock
  end
  length = tonumber(length)
  return string.sub(rest, length + 1), token, lasts, by, mode, string.sub(rest, 1, length), since
end
local function give(mine, place)
  while true do
    place = place or redis.call('LPOP', KEYS[2])
    if not place then
      return nil
    end
    local channel, token, lasts, by, mode, owner, since = parts(place)
    if token == mine then
      return token
    end
    local publish = subscribed(channel)
    if publish then
      local ok, fence = true, '0'
      if by ~= '0' and not KEYS[3] then
        redis.call('LPUSH', KEYS[2], place)
        redis.call('PEXPIRE', KEYS[2], 10000)
        return NEED_COUNTER
      elseif by ~= '0' then
        ok, fence = pcall(count, KEYS[3], by, mode)
      end
      local text = owner ~= '' and ' ' .. (redis.pcall('TIME')[1] or since) .. ' ' .. owner or ''
      local set = ok and redis.pcall('SET', KEYS[1], token .. text, 'PX', lasts)
      if not set or set.err then
        redis.call('DEL', KEYS[1])
        redis.pcall(publish, channel, 'try')
        return false
      end
      if type(redis.pcall(publish, channel, token .. ' +' .. lasts .. ' ' .. fence)) == 'table' then
        redis.call('DEL', KEYS[1]) -- refused, so nothing was published
        return false
      end
      return token
    end
    say(channel, 'try') -- reaches a waiter that is subscribed on a replica
    place = nil
  end
end
`

// enterScript takes a lease, or gets in line.
//
//	KEYS   lock, queue [, fence counter]
//	ARGV   token, TTL in ms, place, "new" or "again", "counter", "clock" or "", how many fences, what others do who are
//	       not in the queue: "listen", "poll" or ""; what to write behind the token
//	reply  NEED_COUNTER, or as that of acquireScript. If the lock is held, or in a fairness window,
//	       three values follow:
//	       the caller's position in the queue, from 1, or 0;
//	       1 if the holder serves the queue, 2 if it only publishes its release, else 0;
//	       with "again", 1 if this node has no subscriber on the caller's channel,
//	       2 if the entry was lost and the caller has to subscribe with SUBSCRIBE, else 0
//
// The client sends "new" once per token, and takes another token if the entry is
// lost. A repeat by a hook or proxy adds a second entry: see Attempt.accept in
// package contend, and LPOP in package semaphore.
var enterScript = call.NewScript("enter", give+whose+find+`
if mine then
  if redis.call('PTTL', KEYS[1]) < tonumber(ARGV[2]) then
    redis.call('PEXPIRE', KEYS[1], ARGV[2])
  end
  return {ARGV[5] ~= '' and (redis.call('GET', KEYS[3]) or count(KEYS[3], ARGV[6], ARGV[5])) or '0'}
end
local place = ARGV[4] == 'again' and redis.call('LPOS', KEYS[2], ARGV[3])
place = place and place + 1 or 0
local unsubscribed = 0
if ARGV[4] == 'again' then
  local channel = parts(ARGV[3])
  local publish = subscribed(channel)
  if place == 0 and publish ~= 'PUBLISH' and
      not probe('SPUBLISH', channel) and probe('PUBLISH', channel) then
    return {0, '', 0, 1, 2}
  end
  unsubscribed = publish and 0 or 1
end
local waiting = redis.call('LLEN', KEYS[2])
if ARGV[4] == 'new' then
  if ARGV[5] == 'clock' then -- fail now, not after the wait
`+requireTime+`
  end
  if waiting < 10000 and (value or waiting > 0) then
    place = redis.call('RPUSH', KEYS[2], ARGV[3])
  end
end
redis.call('PEXPIRE', KEYS[2], 10000)
local open = not value and waiting > 0 and ajar(ARGV[7]) or 0
if open > 0 then
  return {open, '', place, 1, unsubscribed}
end
if not value then
  value = give(ARGV[1])
  if value == NEED_COUNTER then
    if ARGV[4] == 'new' then
      redis.call('LREM', KEYS[2], -1, ARGV[3]) -- the repeat enqueues it again
    end
    return NEED_COUNTER
  elseif value == ARGV[1] or value == nil then
    local fence = ARGV[5] ~= '' and count(KEYS[3], ARGV[6], ARGV[5]) or '0'
    redis.call('SET', KEYS[1], ARGV[1] .. ARGV[8], 'PX', ARGV[2])
    return fence
  end
end
local who, version = holder(value or '')
local serves = (not value or version == '8') and 1 or version and 2 or 0
return {redis.call('PTTL', KEYS[1]), who, place, serves, unsubscribed}
`)

// pass is the Lua of passScript.
const pass = find + `
if mine or broken() then
  local first = redis.call('LPOP', KEYS[2])
  local open = (first or ARGV[5] ~= '') and ajar(ARGV[5]) or 0
  if open > 0 then
    if first then
      redis.call('LPUSH', KEYS[2], first)
      redis.call('PEXPIRE', KEYS[2], 10000)
      local channel = parts(first)
      redis.pcall(subscribed(channel) or 'SPUBLISH', channel, 'try ' .. open)
    end
    redis.call('DEL', KEYS[1]) -- last, so that a refusal above releases nothing
    if ARGV[2] ~= 'tell nobody' then
      say(ARGV[3], ARGV[2])
    end
    return -1 - open
  end
  local granted = first and give(nil, first)
  if granted then
    return granted == NEED_COUNTER and granted or -1
  end
  redis.call('DEL', KEYS[1])
` + tell + `
end
if ARGV[4] ~= '' and redis.call('LREM', KEYS[2], 1, ARGV[4]) == 1 then
  return 1
end
` + notMine

// passScript ends a lease and gives the lock to the next in the queue, or ends a wait there.
//
//	KEYS   lock, queue [, fence counter]
//	ARGV   token, what to tell or "tell nobody", channel, place or "", what others do: see enterScript
//	reply  -1 if another has the lock now; -1 - n if it is ajar for n ms; or what tell returns; 0 if the key is gone or another's, and
//	       the token was not waiting; NEED_COUNTER if nothing was released yet
var passScript = call.NewScript("pass", give+pass)

// passEachScript is passScript for several locks, none of which waits.
//
//	KEYS   those of passScript for each lock
//	ARGV   what to tell; then token and channel of each lock
//	reply  a list with the reply of passScript for each, or the error with which that has failed
//
// A repeat finds no token any more, and changes nothing: who sends it again has to remember that the first may have worked.
var passEachScript = call.NewScript("pass each", `
local keys, arguments, KEYS, ARGV = KEYS, ARGV
`+give+`
local function pass()
`+pass+`
end
local replies, n = {}, (#arguments - 1) / 2
for i = 1, n do
  KEYS = {unpack(keys, (i - 1) * #keys / n + 1, i * #keys / n)}
  ARGV = {arguments[2 * i], arguments[1], arguments[2 * i + 1], '', ''}
  if redis.pcall('GET', KEYS[1]) == ARGV[1] and redis.pcall('LLEN', KEYS[2]) == 0 then -- as mostly: this is quicker than pass
    redis.call('DEL', KEYS[1])
    local heard = say(ARGV[3], ARGV[2])
    replies[i] = type(heard) == 'table' and {heard.err} or heard + 1
  else
    local done, reply = pcall(pass)
    replies[i] = (done or type(reply) == 'table') and reply or {err = reply}
  end
end
return replies
`)

// inspectScript tells what is known of a lock, and changes nothing.
//
//	KEYS   lock [, fence counter, queue]
//	reply  {the value, or a list with its type if that is no string; PTTL; the counter; how many stand in the queue; the first hundred}
//
// What the server does not allow is left out.
var inspectScript = call.NewScript("inspect", `
local function ask(command, key, ...)
  local reply = key ~= nil and redis.pcall(command, key, ...)
  return (type(reply) ~= 'table' or not reply.err) and reply
end
local value = redis.pcall('GET', KEYS[1])
if type(value) == 'table' then
  if not string.find(value.err, 'WRONGTYPE', 1, true) then
    return value
  end
  value = {redis.call('TYPE', KEYS[1]).ok}
end
`+refusal+`
return {value, redis.call('PTTL', KEYS[1]), ask('GET', KEYS[2]), ask('LLEN', KEYS[3]), ask('LRANGE', KEYS[3], 0, 99)}
`)

// breakScript ends a lease without its holder. The key lasts as long as it would without renewals, so nobody gets in before the holder
// must have stopped. Only the value changes, so that no renewal matches any more, and a release still does.
//
//	KEYS   lock
//	ARGV   token, reason
//	reply  1, or 0 if the key is gone or another's
//
// A repeat, also a late one, changes nothing.
var breakScript = call.NewScript("break", find+`
if mine then
  local text = ':broken' .. string.sub(value, #ARGV[1] + 1) .. '\n' .. ARGV[2]
  local left = redis.call('PTTL', KEYS[1]) + 1
  if left > 0 then -- out of memory, SET is accepted only after another write
    redis.call('PEXPIRE', KEYS[1], left)
  end
  redis.call('SET', KEYS[1], ARGV[1] .. text, 'PX', left)
end
if mine or broken() then
  return 1
end
`+notMine)
