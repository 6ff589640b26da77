#!/usr/bin/env bash
# Replaces a Redis or Valkey primary with a replica, without losing a write.
# See "Planned switchover" in operations.md.
#
# The script needs bash 4.4 and redis-cli 6.2, or later versions, and the date and timeout
# of GNU coreutils or uutils. Run it close to the servers, because it opens a
# connection for each command. On the servers, an ACL user needs these rules:
#
#   +info +config +client +failover +replicaof +pubsub +multi +exec +wait
#
# Write the replica's address as INFO replication on the primary shows it, usually
# an IP address. The script refuses to switch if any replica or Sentinel does not
# reply, or if a replica is behind. Repair that server, or remove it as in
# "Replacing a server" in operations.md.
#
# Under Sentinel, the script pauses writes until the old primary is a replica. It
# also changes three timing settings, which it prints and later restores. A script
# that is suspended for a minute can lose locks and writes. It then prints a warning,
# but may still exit with 0.
#
# After a successful run, follow any warnings. Under Sentinel, the script saves each server's
# configuration with CONFIG REWRITE, as Sentinel does. That overwrites any edit of the file that
# is still waiting for a restart. Before any server restarts, bypass the entrypoint of the official
# Redis 8 image, and remove any "user" or "loadmodule" line from arguments and included files, as
# in "Preparing the servers" in replication.md. Otherwise the server does not start. Without
# Sentinel, the script does not send that command, because that image would not start again.
# Save the roles that it prints in the servers' configuration files yourself.
#
# If the script does not finish
#
# After exit status 1, nothing was switched: fix the cause that the script names, and run
# it again. Status 2 means that a server or Sentinel failed at the decisive moment. In that
# case, or if the script is killed, finish the switchover yourself:
#
# 1. Run ROLE on every server.
# 2. If a replica was promoted, attach the others to it with REPLICAOF, the old primary
#    first. With Sentinel, do so within a minute, because the old primary then accepts
#    writes again. If none was promoted, stop the failed Sentinel so that it cannot
#    promote one later.
# 3. Run CLIENT UNPAUSE on the old primary.
# 4. If the script was killed under Sentinel, restore the settings that it printed, or the
#    next run refuses to start.
# 5. Save the roles, as in "Standalone servers" in operations.md, even under Sentinel.
#
# A server with two addresses
#
# If Sentinel knows a server by both its host name and its IP address, it can make that
# server a replica of itself, so the script refuses to switch. If the Sentinels list only
# IP addresses, just reset them as in "Replacing a server" in operations.md. If they use
# host names, take these steps:
#
# 1. Check that every Sentinel has "resolve-hostnames yes", or it will find no replicas
#    and cannot fail over.
# 2. On every server, run "CONFIG SET replica-announce-ip HOST" with its own host name,
#    and save that setting, as in "Saving settings" in redis.md.
# 3. Run "CLIENT KILL TYPE replica" on the primary, so that the replicas reconnect under
#    those names.
# 4. Reset the Sentinels. If they still list the primary by its IP address, run this
#    script, and then reset them again.
set -uo pipefail

readonly ping_period=repl-ping-replica-period never=1000000000 # see stop_pings

usage() {
  cat >&2 <<'USAGE'
usage: switchover.sh standalone PRIMARY REPLICA
       switchover.sh sentinel SENTINEL NAME

PRIMARY, REPLICA and SENTINEL have the form HOST:PORT.

environment:
  REDIS_CLI      the client and its options, such as "valkey-cli --tls --user admin" (default: redis-cli)
  REDISCLI_AUTH  the password of the servers
  SENTINEL_CLI   the client and its options for the Sentinels (default: REDIS_CLI)
  SENTINEL_AUTH  the password of the Sentinels

exit status: 0 switched, 1 not switched, 2 an operator must finish the switchover, 64 wrong usage
USAGE
  exit 64
}

say() { echo "switchover: $*" >&2; }
give_up() { say "not switched: $*"; exit 1; }
unfinished() { say "UNFINISHED: $*; see \"If the script does not finish\" at the top of this script"; exit 2; }

# Once it has changed something, the script must reach its end, even if its
# terminal closes. Every wait has a time limit.
ignore_signals() { trap '' HUP INT QUIT TERM TSTP PIPE; }

# server ADDRESS COMMAND... prints the reply. It fails after an error reply, or
# after two seconds without a reply.
server() {
  # shellcheck disable=SC2086 # REDIS_CLI includes options
  timeout 2 ${REDIS_CLI:-redis-cli} -e --raw -h "${1%:*}" -p "${1##*:}" "${@:2}" | tr -d '\r'
}

# sentinel ADDRESS SUBCOMMAND... is server for the command SENTINEL.
sentinel() (
  unset REDISCLI_AUTH
  [[ -z ${SENTINEL_AUTH:-} ]] || export REDISCLI_AUTH=$SENTINEL_AUTH
  REDIS_CLI=${SENTINEL_CLI:-${REDIS_CLI:-}} server "$1" SENTINEL "${@:2}"
)

# ok COMMAND... succeeds if the reply is OK.
ok() { [[ $("$@") == OK* ]]; }

# is_refusal OUTPUT succeeds if a failover has certainly not begun.
is_refusal() { grep -qE '^(ERR|NOPERM|NOGOODSLAVE) ' <<<"$1"; }

# field NAME reads a reply of INFO. value NAME and addresses read a reply in
# which names and values alternate.
field() { sed -n "s/^$1://p"; }
value() { awk -v want="$1" 'NR % 2 { name = $0; next } name == want'; }
addresses() { awk 'NR % 2 { name = $0; next } name == "ip" { ip = $0 } name == "port" { print ip ":" $0 }'; }

# Some versions of date ignore the width in %3N.
now_ms() { echo $(($(date +%s%N) / 1000000)); }

# within SECONDS COMMAND... repeats the command until it succeeds.
within() {
  local end=$(($(now_ms) + $1 * 1000))
  until "${@:2}"; do
    (($(now_ms) < end)) || return 1
    sleep 0.05
  done
}

# find_replicas sets $replicas to those that are attached to $primary.
find_replicas() {
  local info
  info=$(server "$primary" INFO replication) || give_up "cannot query $primary"
  [[ $(field role <<<"$info") == master ]] || give_up "$primary is not a primary"
  replicas=$(sed -n 's/^slave[0-9]*:ip=\([^,]*\),port=\([0-9]*\),.*/\1:\2/p' <<<"$info")
  [[ $replicas ]] || give_up "$primary has no replicas"
}

# advance_replication makes even an idle primary send something to its replicas. Locking
# pauses on a promoted server that has just started and has received nothing. WAIT for
# more replicas than exist sends them a request for an acknowledgement, and stores nothing.
advance_replication() {
  server "$primary" WAIT 99 10 >/dev/null ||
    say "warning: WAIT failed on $primary, so locking may pause if it is idle and a replica has just started"
}

# require_sync waits until every replica has all of the primary's writes so far.
require_sync() {
  local info id offset replica
  info=$(server "$primary" INFO replication) || give_up "cannot query $primary"
  id=$(field master_replid <<<"$info") offset=$(field master_repl_offset <<<"$info")
  for replica in $replicas; do
    within 1 has_reached "$replica" "$id" "$offset" || give_up "the replica $replica is unreachable or behind"
  done
}

# has_reached REPLICA REPLICATION_ID OFFSET
has_reached() {
  local info
  info=$(server "$1" INFO replication) &&
    [[ $info == *master_link_status:up* && $info == *master_replid:$2* ]] &&
    (($(field master_repl_offset <<<"$info") >= $3))
}

# require_masterauth ADVICE
# A primary that has never been a replica may lack the password to become one.
require_masterauth() {
  local user password replica advice="set them on $primary with CONFIG SET, $1"
  # Only a standalone switchover can go on without CONFIG, and FAILOVER undoes
  # itself if the password is wrong.
  user=$(server "$primary" CONFIG GET masteruser | value masteruser) || return 0
  password=$(server "$primary" CONFIG GET masterauth | value masterauth) || return 0
  [[ $password ]] || user=default
  for replica in $replicas; do
    [[ $password || -z $(server "$replica" CONFIG GET masterauth | value masterauth) ]] ||
      give_up "$primary lacks the settings masteruser and masterauth that $replica has; $advice"
    printf %s "$password" | ok server "$replica" -x AUTH ${user:+"$user"} ||
      give_up "$replica does not accept the settings masteruser and masterauth of $primary; $advice"
  done
}

# require_replicaof checks that the command is neither denied nor renamed.
# The invalid port keeps it from having any effect.
require_replicaof() {
  local each reply
  for each in $primary $replicas; do
    reply=$(server "$each" REPLICAOF "${primary%:*}" invalid 2>&1)
    [[ $reply != *NOPERM* && $reply != *"unknown command"* ]] || give_up "$each refuses REPLICAOF: $reply"
  done
}

# follow ADDRESS makes a server a replica of $new_primary.
follow() { ok server "$1" REPLICAOF "${new_primary%:*}" "${new_primary##*:}"; }

# move_replicas attaches the other replicas to $new_primary. WAIT does not count
# them while they replicate through the old primary.
move_replicas() {
  local replica
  for replica in $replicas; do
    [[ $replica == "$new_primary" ]] || follow "$replica" ||
      say "warning: run REPLICAOF ${new_primary%:*} ${new_primary##*:} on $replica"
  done
}

# A stalled replica may still act on its promotion when it resumes. No client
# is sent to it, but it stops replicating, and Sentinel may have saved that role.
give_up_on_replica() {
  give_up "the replica did not take over; once it replies, run REPLICAOF ${primary%:*} ${primary##*:} on it," \
    "and check that its configuration file has that setting"
}

switch_standalone() {
  local reply
  primary=$1 new_primary=$2
  find_replicas
  reply=$(server "$primary" PUBSUB CHANNELS __sentinel__:hello) ||
    give_up "cannot check whether Sentinel monitors $primary"
  [[ $reply != __sentinel__:hello ]] ||
    give_up "Sentinel monitors $primary, so use: switchover.sh sentinel SENTINEL NAME"
  grep -qxF "$new_primary" <<<"$replicas" || give_up "$new_primary is not among the replicas: ${replicas//$'\n'/ }"
  advance_replication
  require_sync
  require_masterauth "and save them in its configuration file, or it cannot replicate after a restart"
  require_replicaof

  ignore_signals
  reply=$(server "$primary" FAILOVER TO "${new_primary%:*}" "${new_primary##*:}" TIMEOUT 2000 2>&1)
  if is_refusal "$reply"; then give_up "$reply"; fi
  # TIMEOUT limits only the wait for the replica to catch up. If the replica
  # stalls after that, the primary blocks writes until it is told to abort.
  if ! within 3 failover_has_ended; then
    server "$primary" FAILOVER ABORT >/dev/null
  fi
  failover_has_ended || unfinished "$primary does not report the result; see ROLE on it and on $new_primary"
  if [[ $role == master ]]; then
    [[ $reply == *OK ]] || unfinished "$primary may yet start the failover"
    give_up_on_replica
  fi
  move_replicas
}

# failover_has_ended also sets $role to that of $primary.
failover_has_ended() {
  local info
  info=$(server "$primary" INFO replication) || return
  role=$(field role <<<"$info")
  [[ $info == *master_failover_state:no-failover* ]]
}

switch_with_sentinel() {
  local each reply
  local -A reported_id=() # by address; each server is asked once, because a stalled one takes two seconds
  leader=$1 name=$2
  find_monitored_servers
  for each in $sentinels; do require_distinct_servers "$each"; done
  advance_replication
  require_sync
  require_masterauth "and the switchover will save them"
  require_replicaof

  ignore_signals
  undo=()
  trap restore_settings EXIT
  change_settings
  ok server "$primary" CLIENT UNPAUSE || give_up "$primary refuses CLIENT UNPAUSE"
  paused_at=$(now_ms)
  trap 'unpause; restore_settings' EXIT
  ok server "$primary" CLIENT PAUSE 60000 WRITE || give_up "cannot pause $primary"
  require_sync
  # If this script was suspended, the pause could end during the failover.
  (($(now_ms) - paused_at < 40000)) || give_up "too little of the pause is left"

  # From here on there may be two primaries, so the old one stays paused until
  # it is a replica or Sentinel has given up.
  trap 'check_pause; restore_settings' EXIT
  reply=$(sentinel "$leader" FAILOVER "$name" 2>&1)
  if is_refusal "$reply"; then unpause; give_up "$reply"; fi
  within 10 sentinel_has_decided || unfinished "$leader does not report the result, and $primary is still paused"
  if [[ $new_primary == "$primary" ]]; then
    [[ $reply == *OK ]] || unfinished "$leader may yet start the failover, and $primary is still paused"
    unpause
    give_up_on_replica
  fi
  follow "$primary" || unfinished "$new_primary is the primary, but $primary is not its replica and is still paused"
  unpause
  move_replicas
  restore_settings
}

# Sentinel saves the configuration only of the servers that it reconfigures itself, which
# excludes the old primary. Nor does it report a file that it could not write.
save_roles() {
  local each period unsaved=()
  for each in $primary $replicas; do
    # The temporary value of stop_pings must not reach the file.
    period=$(server "$each" CONFIG GET $ping_period) && [[ $period != *$never* ]] &&
      ok server "$each" CONFIG REWRITE || unsaved+=("$each")
  done
  if ((${#unsaved[@]} == 0)); then
    say "saved every server's configuration; remove any replicaof from arguments and included files, or it can undo that"
  else
    say "warning: could not save the configuration of ${unsaved[*]}; save any masteruser and masterauth yourself"
    print_roles_to_save "${unsaved[@]}"
  fi
}

# print_roles_to_save ADDRESS...
print_roles_to_save() {
  local each
  say "save the new roles now, or a restart can bring back a second primary or leave none:"
  for each; do
    if [[ $each == "$new_primary" ]]; then
      say "  the configuration file of $each must have no replicaof line"
    else
      say "  the configuration file of $each must have: replicaof ${new_primary%:*} ${new_primary##*:}"
    fi
  done
  say "  remove any --replicaof argument too, because it overrides the file"
}

# find_monitored_servers sets $primary, $replicas and $sentinels. It also sets
# $attached to the replicas' addresses as the primary reports them.
find_monitored_servers() {
  local state
  state=$(sentinel "$leader" MASTER "$name") || give_up "cannot query $leader about $name"
  [[ $(value flags <<<"$state") == master ]] || give_up "$name has the flags $(value flags <<<"$state")"
  primary=$(sentinel "$leader" GET-MASTER-ADDR-BY-NAME "$name" | paste -sd :) || give_up "cannot query $leader"
  find_replicas
  attached=$replicas
  # Sentinel may promote any replica that it knows, even one that is detached.
  replicas=$(sentinel "$leader" REPLICAS "$name" | addresses) || give_up "cannot query $leader"
  (($(wc -w <<<"$replicas") >= $(wc -w <<<"$attached"))) || give_up "$leader has not found all replicas yet"
  sentinels="$leader $(sentinel "$leader" SENTINELS "$name" | addresses)" || give_up "cannot query $leader"
}

# require_distinct_servers SENTINEL
# If a server with two addresses is promoted, any Sentinel that lists both makes
# it a replica of itself. The servers are asked first, because Sentinel's run ID
# is empty for a new entry, and can be outdated after a restart.
require_distinct_servers() {
  local entries address listed_id id
  local -A seen=()
  entries=$({ sentinel "$1" MASTER "$name" && sentinel "$1" REPLICAS "$name"; } | run_ids) ||
    give_up "cannot query the Sentinel $1"
  # A Sentinel that lists host names will soon also list each address in $attached.
  if grep -qE '^[^:]*[[:alpha:]][^:]*:[0-9]+ ' <<<"$entries"; then entries+=$'\n'$attached; fi
  while read -r address listed_id; do
    [[ ${reported_id[$address]+asked} ]] ||
      reported_id[$address]=$(server "$address" INFO server </dev/null 2>/dev/null | field run_id)
    id=${reported_id[$address]:-$listed_id}
    [[ $id ]] || continue
    [[ ${seen[$id]:-$address} == "$address" ]] ||
      give_up "the Sentinel $1 lists one server as both ${seen[$id]} and $address;" \
        "reset the Sentinels as in \"A server with two addresses\" at the top of this script," \
        "after setting replica-announce-ip if they use host names"
    seen[$id]=$address
  done <<<"$entries"
}

# run_ids prints the address of each of Sentinel's entries, and its run ID unless it is down.
run_ids() {
  awk 'NR % 2 { name = $0; next } { entry[name] = $0 }
    name == "flags" { print entry["ip"] ":" entry["port"], (/s_down/ ? "" : entry["runid"]) }'
}

change_settings() {
  local each
  stop_pings
  # The Sentinels must not take the pause for an outage.
  for each in $sentinels; do set_on_sentinel "$each" down-after-milliseconds 60001; done
  # Sentinel must give up on a stalled replica before the leases run out.
  set_on_sentinel "$leader" failover-timeout 3001
}

# A paused primary still pings its replicas. A ping after the promotion would
# put them ahead of the new primary, and force a full resynchronization.
#
# The setting also keeps out a second run, which would take the temporary values
# for the originals. So it is changed first, atomically, and restored last.
stop_pings() {
  local setting=$ping_period old reply
  old=$(server "$primary" CONFIG GET $setting | value $setting) || give_up "cannot read the settings of $primary"
  reply=$(printf '%s\n' MULTI "CONFIG GET $setting" "CONFIG SET $setting $never" EXEC | server "$primary")
  [[ "$old $reply" != *$never* ]] ||
    give_up "another run is in progress, or was killed: $setting is $never on $primary"
  change "$old" $never server "$primary" CONFIG SET $setting
}

# set_on_sentinel ADDRESS SETTING VALUE
# VALUE is unusual, so that a second run recognizes it after the primary has changed.
set_on_sentinel() {
  local old
  old=$(sentinel "$1" MASTER "$name" | value "$2") || give_up "cannot query the Sentinel $1"
  [[ $old != "$3" ]] || give_up "another run is in progress, or was killed: $2 is $3 on $1"
  change "$old" "$3" sentinel "$1" SET "$name" "$2"
}

# change OLD NEW COMMAND... runs the command with NEW as its last argument.
# restore_settings runs it with OLD.
change() {
  say "$(describe "${@:3}") $2 (was $1)"
  undo=("${*:3} $1" "${undo[@]}")
  ok "${@:3}" "$2" || give_up "cannot change that setting"
}

# describe server|sentinel ADDRESS COMMAND... prints what an operator would type.
describe() {
  if [[ $1 == sentinel ]]; then echo "on $2, SENTINEL ${*:3}"; else echo "on $2, ${*:3}"; fi
}

restore_settings() {
  local command words
  for command in "${undo[@]}"; do
    read -ra words <<<"$command"
    ok "${words[@]}" || say "warning: restore this setting yourself: $(describe "${words[@]}")"
  done
  undo=()
}

check_pause() {
  (($(now_ms) - paused_at < 60000)) ||
    say "warning: this script has outlasted the pause of $primary, so writes may have been lost"
}

unpause() {
  ok server "$primary" CLIENT UNPAUSE || say "warning: run CLIENT UNPAUSE on $primary"
  say "writes were paused for $(($(now_ms) - paused_at)) ms"
}

# sentinel_has_decided sets $new_primary, which is $primary if Sentinel gave up.
# It reads the flags first, because the failover may end between the two reads.
sentinel_has_decided() {
  local flags
  flags=$(sentinel "$leader" MASTER "$name" | value flags) &&
    new_primary=$(sentinel "$leader" GET-MASTER-ADDR-BY-NAME "$name" | paste -sd :) &&
    [[ $new_primary != "$primary" || $flags != *failover_in_progress* ]]
}

[[ $# == 3 && $2 == *:* ]] || usage
[[ $(date +%s%N) =~ ^[0-9]{19}$ && $(type -P timeout) ]] ||
  give_up "this script needs a date that supports %N, and timeout, as in GNU coreutils"
case $1 in
standalone) switch_standalone "$2" "$3" ;;
sentinel) switch_with_sentinel "$2" "$3" ;;
*) usage ;;
esac
say "the primary is now $new_primary"
# shellcheck disable=SC2086 # $replicas is a list
if [[ $1 == sentinel ]]; then save_roles; else print_roles_to_save "$primary" $replicas; fi
exit 0 # even if the terminal has closed
