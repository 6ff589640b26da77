/*
 * Three calls of AcquireAll, each for any set of three names. A name is a FIFO queue
 * whose first entry holds the lock. A waiting call may release its locks at any moment,
 * and try them again while it waits for a name that is not stuck.
 *
 * Patience can grow without limit, so a call may also keep its locks for good.
 * With STUCK, a crashed holder has one name, and patience is finite.
 */
#define N 3
#define CRASHED N

chan queue[N] = [N + 1] of { byte };
byte stuck;      /* a set of names, as bits */
byte unfinished; /* the calls that need no stuck name */

#define has(set, k) ((set) >> (k) & 1)

inline release_from(first) {
  for (k : first .. N - 1) {
    if
    :: has(held, k) -> queue[k] ? _; held = held ^ (1 << k)
    :: else
    fi
  }
}

inline retry(j) {
  d_step {
    j < missing && !has(stuck, missing) && has(wanted ^ held, j) && empty(queue[j]) ->
    queue[j] ! id;
    held = held | 1 << j
  }
}

proctype call(byte id, wanted) {
  byte held, k, missing;
  bool patient;
  do
  :: held == wanted -> break
  :: else ->
    for (k : 0 .. N - 1) { /* a try may fail even if the name is free */
      if
      :: d_step { has(wanted ^ held, k) && empty(queue[k]) -> queue[k] ! id; held = held | 1 << k }
      :: true
      fi
    }
    if
    :: held == wanted -> break
    :: else
    fi;
    d_step {
      do
      :: has(wanted ^ held, missing) -> break
      :: else -> missing++
      od;
#ifndef KEEPS_LATER
      release_from(missing);
#endif
      k = 0
    }
    atomic {
      queue[missing] ! id;
      printf("0 call %d waits for name %d and holds the set %d\n", id, missing, held);
#if defined(KEEPS_EARLIER)
      patient = true
#elif !defined(STUCK)
      if
      :: patient = true
      :: true
      fi
#endif
    }
end:
    if
    :: d_step { queue[missing] ? [eval(id)] -> held = held | 1 << missing; missing = 0; patient = false }
    :: d_step { held && !patient -> release_from(0); k = 0 }; goto end
    :: retry(0); goto end
    :: retry(1); goto end
    fi
  od;
  atomic { release_from(0); unfinished = unfinished - !(wanted & stuck); wanted = 0 }
}

init {
  byte i, names = 1;
  atomic {
#ifdef STUCK
    select (i : 0 .. N - 1);
    queue[i] ! CRASHED;
    stuck = 1 << i;
#endif
    for (i : 0 .. N - 1) { /* the calls are alike, so their sets are sorted */
      select (names : names .. 7);
      unfinished = unfinished + !(names & stuck);
      run call(i, names)
    }
  }
  timeout;
  assert(unfinished == 0) /* only calls that need the stuck name wait forever */
}
