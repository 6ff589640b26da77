#!/usr/bin/env bash
# Checks the models. A search without a switch must find no error, and one with a switch
# must find a counterexample.
#
#   model/run.sh          the standard searches, in about six minutes
#   model/run.sh quick    skips the two largest, which take two of them
#   model/run.sh all      adds larger instances, and switches known to be harmless
#   model/run.sh traces   also writes the counterexamples to model/traces
#
# It needs Spin, a C compiler and up to 3 GB per search. JOBS (default 2) searches run at a time.
# MODEL restricts any mode to one model, for example MODEL=queue.
set -euo pipefail
cd "$(dirname "$0")"
mode=${1:-}
jobs=${JOBS:-2}
only=${MODEL:-}
[ -z "$only" ] || [ -f "$only.pml" ] || { echo "unknown model: $only"; exit 1; }
for tool in spin "${CC:=cc}"; do
  command -v "$tool" > /dev/null || { echo "$tool is missing; on Debian: apt-get install spin gcc"; exit 1; }
done
export CC
dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
cp ./*.pml "$dir"

# Each row is a model, a switch or "-", an instance and the expected result. README.md
# explains the instances.
small="-DTOKENS_A=1"
votes="$small -DFENCES=0 -DRENEWS=0"
rounds="$small -DFENCES=0"
fences="$small -DRENEWS=0 -DTTL=2 -DUNEVEN=1"
left="-DTOKENS_A=1 -DTOKENS_B=0 -DLEFT=1 -DFENCES=0"
recheck="-DSENDS_A=1"
pause="-DPAUSE -DFLUSH -DRESTART"
both="-DGRACE -DREPLICAS -DFLUSH"
rows() {
  [ "$mode" = quick ] || cat << END
redlock|-|$rounds|nothing
redlock|-|$fences|nothing
END
  cat << END
lock|-|$small|nothing
lock|-|-DWRITES=0 -DEXTENDS=0|nothing
lock|-|$small -DTTL=4 -DSENDS=1|nothing
lock|-|$small -DCOPIES=1 -DWRITES=0 -DEXTENDS=0|nothing
lock|-|$small -DBREAKS -DWRITES=0|nothing
lock|-|$small -DLINGERS -DEXTENDS=0|nothing
lock|-|$small -DLINGERS -DBREAKS -DWRITES=0|nothing
redlock|-|$left|nothing
queue|-|$recheck|nothing
queue|-|$recheck -DREGISTERS_AGAIN -DCHECKS_GAPS|nothing
queue|-|$small -DRENEWS=1|nothing
queue|-|$recheck -DWAKES|nothing
queue|KEEPS_WAKEUP|$recheck -DWAKES|error
permits|-|-DN=2|nothing
permits|-|-DN=3 -DRESIZES|nothing
permits|COUNTS_LIVE|-DN=2|error
permits|FREES_TWICE|-DN=2|error
permits|NOT_LOWERED|-DN=2|error
permits|KEEPS_PERMIT|-DRESIZES|error
permits|COUNTS_ON|-DN=3 -DRESIZES|error
clock|-||nothing
clock|-|-DEVEN|nothing
clock|-|-DPERMITS=2|nothing
clock|-|-DPERMITS=3 -DEVEN|nothing
clock|-|-DNODES=3 -DEND=24|nothing
clock|-|-DNODES=3 -DEND=24 -DEVEN|nothing
clock|NO_LEAD||error
clock|ALWAYS_LEADS||error
clock|LONG_BURST||error
clock|LOST_YOUNG||error
multi|-||nothing
multi|-|-DSTUCK|nothing
multi|KEEPS_LATER||error
multi|KEEPS_EARLIER|-DSTUCK|error
claim|-||nothing
rwlock|-||nothing
order|-||nothing
order|RESETS_ON_EXPIRY||error
order|CHECK_RESTARTS||error
order|NEVER_RESETS||error
order|QUEUES_WHOLE_CLAIM||error
END
  for s in SAMPLES_ONCE RENEWS_ALL ONE_TTL CHANGES_SIDE JOINS_WRITER PASSES_QUEUE JOINS_AGAIN GRANTS_ONE \
    LEAVES_QUIETLY IGNORES_SILENCE ANY_CHECK_COUNTS; do
    echo "rwlock|$s||error"
  done
  for s in BACKGROUND_DELETE DELETES_UNREPLICATED HIDES_LATE_DELETE REUSES_AFTER_UNKNOWN SHORTENS OWN_NOT_RAISED \
    ACQUIRES_WHOLE_CLAIM; do
    echo "claim|$s||error"
  done
  for s in NO_DRIFT FROM_REPLY FORGETS_KEY FORGETS_COUNTER PLAIN_DEL TOKEN_REUSED OWN_NOT_RAISED SHORTENS \
    GRANT_AFTER_DEADLINE HANDOFF_LEAVES_OLD HANDOFF_KEEPS_FENCE HANDOFF_AFTER_DEADLINE \
    FENCE_BEFORE_SET FENCE_AFTER_SET NO_FENCE_CHECK BREAK_AT_ONCE \
    LINGER_AFTER_DEADLINE LINGER_IGNORES_TIMER LINGER_LEAVES_OLD; do
    echo "lock|$s|$small|error"
  done
  for s in NO_DRIFT FROM_MESSAGE FROM_LAST_SEND TRUSTS_TTL REGISTERS_AGAIN OWN_NOT_RAISED \
    GRANT_AFTER_DEADLINE TOKEN_REUSED PLAIN_END REVOKES_GRANT RUNS_ON_SHORT; do
    echo "queue|$s|$recheck|error"
  done
  cat << END
redlock|NO_DRIFT|$votes|error
redlock|FORGETS_KEY|$votes|error
redlock|QUORUM_LESS|$votes|error
redlock|FORGETS_COUNTER|$small -DRENEWS=0 -DTTL=2|error
redlock|BACK_WITHOUT_TOKEN|$fences|error
redlock|BACK_WITHOUT_BOTH|$fences -DLOWER=1|error
redlock|COUNTS_INSTALLS|$rounds|error
redlock|INSTALLS_OVER_OTHERS|$rounds|error
redlock|DELETES_BEFORE_ACQUIRES|$left|error
redlock|DELETES_BEFORE_INSTALLS|$left|error
durability|-|-DGRACE -DFLUSH -DRESTART -DTICKETS -DWAITERS=2 -DTTL=3|nothing
durability|-|-DREPLICAS -DFAILOVER -DTICKETS -DFENCES=4|nothing
durability|-|-DREPLICAS -DSPLIT -DTOKENS=2 -DFENCES=3|nothing
durability|-|$both -DRESTART -DFAILOVER|nothing
durability|-|$both -DSPLIT -DTOKENS=2|nothing
durability|-|-DGRACE -DFLUSH -DRESTART -DLONG_KEYS|nothing
durability|-|$both -DSPLIT -DTOKENS=2 -DLONG_KEYS|nothing
durability|-|$pause -DTICKETS -DWAITERS=2 -DTTL=3|nothing
durability|-|$pause -DREUSES|nothing
durability|-|$pause -DRENEWS_EARLY -DTTL=4|nothing
durability|NO_CHECK|-DRESTART|error
durability|TRUSTS_MESSAGE|$pause|error
durability|OWN_IN_PERIOD|$pause|error
durability|OWN_IN_PERIOD|$pause -DREUSES -DWAITERS=0|error
durability|LEASE_TOO_LONG|$pause -DTTL=4|error
durability|RESUMES_TWICE|$pause -DTICKETS|error
durability|NO_OPTION|-DFLUSH|error
durability|GRACE_ALONE|-DGRACE -DSPLIT|error
durability|REPLICAS_ALONE|-DREPLICAS -DFLUSH|error
durability|LEASE_TOO_LONG|-DGRACE -DFLUSH|error
durability|TRUSTS_LONG_KEY|-DGRACE -DFLUSH -DLONG_KEYS|error
durability|IGNORES_ID|-DGRACE -DRESTART|error
durability|PERIOD_NOT_RESTARTED|-DGRACE -DRESTART|error
durability|TRUSTS_MESSAGE|-DGRACE -DRESTART|error
durability|TRUSTS_UNREPLICATED|-DREPLICAS -DFAILOVER|error
durability|OWN_IN_PERIOD|-DGRACE -DRESTART|error
durability|TICKET_IN_PERIOD|-DGRACE -DRESTART -DTICKETS|error
durability|RESTORES_OVER_ANY|-DGRACE -DFLUSH|error
durability|WAITS_WITHOUT_WRITE|-DREPLICAS -DFAILOVER|error
durability|RENEWS_WITHOUT_WAIT|-DREPLICAS -DSPLIT|error
durability|RESERVES_WITHOUT_WAIT|-DREPLICAS -DFAILOVER -DFENCES=4|error
durability|TOO_FEW_REPLICAS|-DREPLICAS -DFAILOVER|error
durability|CONFIRMS_BY_RENEWAL|-DREPLICAS -DFAILOVER -DFENCES=4|error
durability|TICKET_USED_TWICE|-DGRACE -DRESTART -DTICKETS|error
durability|HOLDER_SURVIVES|-DGRACE -DFLUSH|error
restart|-|-DROLLOUTS|nothing
restart|FROM_START|-DROLLOUTS|error
restart|IGNORES_REPORTS|-DROLLOUTS|error
restart|EXEMPTS_NEW||error
restart|ALWAYS_FROM_CONTACT||error
restart|EARLIEST_START||error
restart|NEW_RIVAL|-DROLLOUTS|error
restart|IDLE_RIVAL|-DROLLOUTS|error
restart|EARLY_REPLY|-DROLLOUTS|error
restart|LONG_ROLLOUT|-DROLLOUTS|error
restart|OLD_SERVES_ON|-DROLLOUTS|error
majority|-||nothing
majority|-|-DFROM_REPLICAS|nothing
majority|-|-DFROM_GRACE -DTOKENS=3 -DTTL=3|nothing
majority|-|-DSHARED|nothing
majority|IGNORES_NUMBER|-DSHARED|error
majority|STARTS_ALONE||error
majority|SHARES_EPOCH||error
majority|ENDS_EARLY||error
majority|FAILS_BACK||error
majority|OWN_EPOCH|-DFROM_GRACE -DTOKENS=3|error
majority|DROPS_REPLICAS_EARLY|-DFROM_REPLICAS|error
END
  [ "$mode" != all ] || cat << END
lock|-|-DCOPIES=1 -DWRITES=0 -DEXTENDS=0|nothing
queue|-|$recheck -DTTL=4|nothing
queue|-|-DRENEWS=1|nothing
durability|-|$both -DRESTART -DSPLIT -DTOKENS=2|nothing
durability|-|$both -DSPLIT -DTICKETS|nothing
redlock|COUNTS_WHEN_INSTALLED|$rounds|nothing
redlock|BACK_WITHOUT_MAX|$fences|nothing
END
}

list() { rows | awk -F'|' -v only="$only" 'only == "" || $1 == only'; }

# one runs the search of one row. An exhaustive search is depth first. A search for an
# error is breadth first, which finds a shortest counterexample.
one() {
  IFS='|' read -r model switch instance expected <<< "$2"
  d=$dir/$1
  mkdir "$d"
  cp "$dir/$model.pml" "$d"
  cd "$d"
  flags=$instance
  [ "$switch" = - ] || flags="$flags -D$switch"
  how="-O2"
  [ "$expected" = nothing ] || how="-O1 -DBFS"
  # These searches are so short that optimizing costs more than it saves.
  [ "$model/$expected" != durability/error ] || how="-O0 -DBFS"
  # shellcheck disable=SC2086 # flags are several words
  spin -a $flags "$model.pml" > spin.out 2>&1 && "$CC" -w $how -DSAFETY -DMEMLIM=3000 -o pan pan.c > cc.out 2>&1 \
    && timeout 600 ./pan -m1000000 -w23 > pan.out 2>&1 || true
  touch pan.out
  if grep -q 'assertion violated' pan.out && [ -s "$model.pml.trail" ]; then
    found=error
  elif grep -q 'errors: 0' pan.out && ! grep -qE 'not completed|too small|out of memory|MEMLIM' pan.out; then
    found=nothing
  else
    found='no result'
  fi
  result="$found, as expected"
  [ "$found" = "$expected" ] || result="FAILED: $found instead of $expected"
  states=$(awk '/states, stored/ {print $1}' pan.out)
  depth=$(sed -n 's/.*depth reached \([0-9]*\).*/\1/p' pan.out | tail -1)
  seconds=$(sed -n 's/.*elapsed time \([0-9.]*\).*/\1/p' pan.out)
  printf '%-10s %-24s %-44s %9s %6s %6s  %s\n' \
    "$model" "$switch" "${instance//-D/}" "$states" "$depth" "$seconds" "$result" > row
  [ "$found" = "$expected" ] || tail -q -n 5 spin.out cc.out pan.out >> row
  [ "$found" != error ] || trace > trace.txt
  rm -f pan
}

# trace prints the counterexample and the violated invariant, which is the comment on the
# assertion's line.
trace() {
  local name=${instance//-D/}
  echo "# $model.pml with -D$switch, instance: ${name:-default}." \
    "Written by model/run.sh traces; the first column is the time."
  # shellcheck disable=SC2086
  spin -t -B -T -DTRACE $flags "$model.pml" > replay 2>&1 || true
  grep -E '^[0-9]+ ' replay
  line=$(sed -n "s/^spin: $model.pml:\([0-9]*\), Error: assertion violated.*/\1/p" replay | head -1)
  echo "violated: $(sed -n "${line}s/.*\/\* \(.*\) \*\/.*/\1/p" "$model.pml")"
}

export -f one trace
export dir
began=$SECONDS
printf '%-10s %-24s %-44s %9s %6s %6s  %s\n' model switch instance states depth seconds result
list | awk '{print NR; print}' | xargs -d '\n' -n 2 -P "$jobs" bash -c 'set -euo pipefail; one "$@"' one
count=$(list | wc -l)
for ((i = 1; i <= count; i++)); do cat "$dir/$i/row"; done
if [ "$mode" = traces ]; then
  mkdir -p traces
  rm -f traces/"$only"*.txt
  for ((i = 1; i <= count; i++)); do
    IFS='|' read -r model switch _ <<< "$(list | sed -n "${i}p")"
    [ ! -e "$dir/$i/trace.txt" ] || cp "$dir/$i/trace.txt" "traces/$model-$switch.txt"
  done
fi
echo "$((SECONDS - began)) s"
! cat "$dir"/*/row | grep -q FAILED
