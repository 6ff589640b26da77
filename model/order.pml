/*
 * Progress of the wait queue: order, idle time and the reset. README.md explains how to run
 * the model and what it omits.
 *
 * queue.pml shows that exclusion survives any delay and any loss of entries. So here a
 * command and its reply take one step, and a live waiter checks between any two ticks. A
 * hold ends by release or by expiry. Any process but the last may go silent for good.
 */
#define N 4
#define NONE 255
#define MAX_SILENCE 1
#define TTL 2         /* of a Locker; a grant lasts this long, or one tick */
#define CLAIM 3       /* the TTL of a claim */

/* The server. */
byte key = NONE, ends;
byte queue[N], waiting;
byte silence;         /* ticks since the queue's TTL was restarted */

/* The processes. */
bool queued[N];       /* it has an entry */
bool due[N];          /* it waits, and has yet to check before the next tick */
bool waits[N], silent[N];

/* Only for the invariants. */
bool faulty;          /* some process has gone silent */
bool untold;          /* the key was granted to a silent process */
byte idle;            /* ticks of a live waiter since the last live hold or fault */

byte me, i, next;     /* scratch within a step */
int instant;          /* for traces only, else always 0 */
#ifdef TRACE
#define PASSES instant++
#else
#define PASSES instant = 0
#endif

#ifdef RESETS_ON_EXPIRY
#define resetsOnExpiry true
#else
#define resetsOnExpiry false
#endif
#ifdef CHECK_RESTARTS
#define checkRestarts true
#else
#define checkRestarts false
#endif
#ifdef QUEUES_WHOLE_CLAIM
#define asksFor(p) CLAIM
#else
#define asksFor(p) TTL
#endif

inline pop() {
	next = queue[0]; queued[next] = false; waiting--;
	for (i : 0 .. waiting - 1) { queue[i] = queue[i + 1] }
	queue[waiting] = 0;
	silence = (waiting == 0 -> 0 : silence)
}

/* reset_queue. The live waiters queue again at their next check, in any order. */
inline reset() {
	printf("%d  the queue is reset\n", instant);
	assert(faulty || waiting == 0 || (waiting == 1 && queue[0] == me)); /* without a fault, waiters keep their order */
	do
	:: waiting > 0 -> pop()
	:: else -> break
	od
}

/* A live process may extend its grant to a claim's TTL. */
inline take(p) {
	key = p; waits[p] = false; due[p] = false; untold = silent[p];
	if
	:: ends = 1
	:: ends = (silent[p] -> asksFor(p) : CLAIM)
	fi;
	idle = (silent[p] -> idle : 0);
	printf("%d  process %d is granted the lock for %d\n", instant, p, ends)
}

/* grant_next. A release restarts the queue's TTL, but another waiter's check does not. */
inline grantNext(restarts) {
#ifndef NEVER_RESETS
	if
	:: silence > MAX_SILENCE -> reset()
	:: else
	fi;
#endif
	if
	:: waiting > 0 -> pop(); silence = (restarts || next == me -> 0 : silence); take(next)
	:: else
	fi
}

/* enter.lua, for a new waiter or a check. */
inline enter() {
	printf("%d  process %d queues or checks\n", instant, me);
	if
	:: queued[me] && key == NONE && resetsOnExpiry -> reset()
	:: else
	fi;
	if
	:: !queued[me] -> queue[waiting] = me; waiting++; queued[me] = true
	:: else
	fi;
	waits[me] = true; due[me] = false;
	silence = (queue[0] == me -> 0 : silence);
	if
	:: key == NONE -> grantNext(checkRestarts);
		if
		:: key == NONE -> take(me)
		:: else -> silence = (waiting > 0 && queue[0] == me -> 0 : silence)
		fi
	:: else
	fi
}

#define wants(p) (waits[p] && !silent[p])
#define anyone(f) (f(0) || f(1) || f(2) || f(3))
#define isDue(p) due[p]

inline check() {
	me = 0; i = 0; next = 0;
	assert(!untold || ends <= TTL); /* a grant that nobody received lasts a Locker's TTL at most */
	assert(idle <= MAX_SILENCE + TTL); /* silent waiters cost one grant after the limit on silence */
	assert(faulty || idle == 0) /* without a fault, a free lock is granted at the next check */
}

active proctype system() {
	do
	:: atomic {
		if
		:: !anyone(isDue) -> PASSES; printf("%d  tick\n", instant);
			idle = (anyone(wants) && (key == NONE || untold) -> idle + 1 : 0);
			silence = (waiting > 0 && silence <= MAX_SILENCE -> silence + 1 : silence);
			for (i : 0 .. N - 1) { due[i] = wants(i) }
			if
			:: ends > 1 -> ends--
			:: else -> key = NONE; ends = 0; untold = false
			fi
		:: select (me : 0 .. N - 1);
			if
			:: !silent[me] && key != me -> enter()
			:: !silent[me] && key == me -> printf("%d  process %d releases\n", instant, me);
				key = NONE; ends = 0; grantNext(true)
			:: !silent[me] && key == NONE && !waits[me] -> take(me) /* a call that does not queue */
			:: !silent[me] && me < N - 1 -> printf("%d  process %d goes silent\n", instant, me);
				silent[me] = true; due[me] = false; faulty = true; idle = 0
			:: skip
			fi
		fi;
		check()
	}
	od
}
