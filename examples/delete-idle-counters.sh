#!/usr/bin/env bash
# Deletes the idle fence counters under a prefix, on one server or on every
# primary of a cluster. It needs bash and redis-cli. docs/fencing.md has a
# crontab line.
#
#   delete-idle-counters.sh PREFIX IDLE_SECONDS [redis-cli options]
#
# PREFIX is the value of WithPrefix, or '' if there is none. For semaphores, add
# "semaphore:" to the end of it, and for read-write locks add "readwrite:".
# Choose an idle time that is far longer than any error in your servers' clocks.
#
# redis-cli reads a password from REDISCLI_AUTH. On a cluster, name any node. With
# Sentinel, name the current primary. With Redlock, run the script for each node.
#
# An ACL user needs `~PREFIXfence:* ~PREFIXlock:* +info +eval +scan +get +time +exists +del`.
# Add +cluster|nodes and +cluster|myid on a cluster, or +select for a database
# other than 0.
#
# Every fenced lock under the prefix must use WithClockFencing, whose fences keep
# rising after a deletion. The script recognizes a counter of WithFencing by its
# low value, and keeps it. But that check fails if the name has ever had a clock
# fence, from WithClockFencing, "lock run --fence" or RaiseFence. The name's fences
# would then restart at 1.
#
# The script is safe to run while the locks are in use. It checks and deletes each
# counter atomically, and keeps the counter of a lock that is held or claimed. It
# skips custom keys that lack the default form, and may skip names with a "}" that
# closes no hash tag. If a node is down or a slot is being migrated, it cleans the
# rest and exits with status 1.
set -uo pipefail

if (($# < 2)) || [[ ! $2 =~ ^[1-9][0-9]*$ ]]; then
  echo "usage: ${0##*/} PREFIX IDLE_SECONDS [redis-cli options]" >&2
  echo "PREFIX may be '', and IDLE_SECONDS is a positive whole number." >&2
  exit 64
fi
prefix=$1 idle=$2
shift 2
cli=(redis-cli --raw --no-auth-warning "$@")
deleted=0 status=0

# Runs one step of SCAN. Returns the next cursor, and then a line for each
# counter with its key and its lock's key, quoted for redis-cli.
read -r -d '' scan <<'LUA'
local cursor, prefix = ARGV[1], ARGV[2]

local function hash_tag(key)
  return key:match('^[^{]*{([^}]+)}')
end

-- Returns nil unless the key has a counter's form, as in docs/protocol.md.
local function lock_of(key)
  local rest = key:sub(#prefix + #'fence:' + 1)
  if hash_tag(prefix) then
    return prefix .. 'lock:' .. rest
  end
  local tag, name = rest:match('^{([^}]+)}:(.+)$')
  local lock = name and prefix .. 'lock:' .. name
  return lock and tag == (hash_tag(lock) or lock) and lock or nil
end

local function quote(key)
  return '"' .. key:gsub('[^a-zA-Z0-9:{}-]', function(c) return ('\\x%02x'):format(c:byte()) end) .. '"'
end

local pattern = prefix:gsub('%p', '\\%0') .. 'fence:?*'
local page = redis.call('SCAN', cursor, 'MATCH', pattern, 'COUNT', 500, 'TYPE', 'string')
local lines = {page[1]}
for _, key in ipairs(page[2]) do
  local lock = lock_of(key)
  if lock then
    table.insert(lines, quote(key) .. ' ' .. quote(lock))
  end
end
return lines
LUA

# Deletes a counter if it holds an old time and its lock is free. A holder needs
# its counter however old that is, because a claim reads its fence from it.
# Values up to 1e15 (the year 2001 in microseconds) come from WithFencing.
delete="local fence = tonumber(redis.call('GET', KEYS[1])) or 0 \
  local cutoff = (redis.call('TIME')[1] - ARGV[1]) * 1e6 \
  if fence <= 1e15 or fence >= cutoff or redis.call('EXISTS', KEYS[2]) == 1 then return 0 end \
  return redis.call('DEL', KEYS[1])"

fail() {
  echo "${0##*/}: $*" >&2
  status=1
}

# clean COMMAND... cleans the server that the redis-cli command connects to. It
# checks every reply, because redis-cli exits with 0 after an error reply.
clean() {
  local cursor=0 page keys replies errors
  while :; do
    page=$("$@" EVAL "$scan" 0 "$cursor" "$prefix" 2>&1)
    cursor=${page%%$'\n'*}
    [[ $cursor =~ ^[0-9]+$ ]] || { fail "cannot scan: $page"; return; }
    if [[ $page != "$cursor" ]]; then
      replies=$(tail -n +2 <<<"$page" | while read -r keys; do
        printf 'EVAL "%s" 2 %s %s\n' "$delete" "$keys" "$idle"
      done | "$@" 2>&1) || fail "redis-cli failed"
      deleted=$((deleted + $(grep -cx 1 <<<"$replies")))
      errors=$(grep -m 1 -vx '[01]' <<<"$replies") && fail "skipped some counters: $errors"
    fi
    [[ $cursor != 0 ]] || return
  done
}

clean_cluster() {
  local nodes primaries id address node reply
  nodes=$("${cli[@]}" CLUSTER NODES 2>&1)
  # Slots are listed from the ninth field on.
  primaries=$(awk '$3 ~ /master/ && NF > 8 { sub(/@.*/, "", $2); print $1, $2 }' <<<"$nodes")
  [[ $primaries ]] || { fail "found no primary: $nodes"; return; }
  while read -r id address; do
    node=("${cli[@]}")
    # The only node of a cluster may not know its own host.
    [[ -z ${address%:*} ]] || node+=(-h "${address%:*}" -p "${address##*:}")
    reply=$("${node[@]}" CLUSTER MYID 2>&1)
    if [[ $reply == "$id" ]]; then
      clean "${node[@]}"
    else
      fail "cannot reach node $id at $address: $reply"
    fi
  done <<<"$primaries"
}

info=$("${cli[@]}" INFO cluster 2>&1)
case $info in
  *cluster_enabled:1*) clean_cluster ;;
  *cluster_enabled:0*) clean "${cli[@]}" ;;
  *) fail "cannot read INFO: $info" ;;
esac
echo "counters deleted: $deleted"
exit "$status"
