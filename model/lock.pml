/*
 * The lock protocol on one Redis server. README.md explains how to run the model and what
 * it omits.
 *
 * Two processes, A and B, compete for one name. Times are remaining durations in ticks:
 * the key's TTL on the server's clock, and a deadline on a client's. Runs are therefore
 * unbounded, yet the search is finite. A tick can occur between any two steps, which
 * models pauses. Comments name the Go function that a step stands for. Each switch, such
 * as -DNO_DRIFT, removes one rule or assumption.
 */
#ifndef TTL
#define TTL 3
#endif
#define SHORT 1       /* the shorter TTL of an Extend, or of a renewal near WithMaxHold */
#ifndef TOKENS_A
#define TOKENS_A 2    /* how many leases A may request; likewise for B */
#endif
#ifndef TOKENS_B
#define TOKENS_B 1
#endif
#ifndef SENDS
#define SENDS 2       /* how often an acquire may be sent with one token */
#endif
#ifndef COPIES
#define COPIES 0      /* how often the network may duplicate an acquire */
#endif
#ifndef WRITES
#define WRITES 1      /* whether holders write to a resource */
#endif
#ifndef EXTENDS
#define EXTENDS 1     /* whether there are renewals with SHORT */
#endif
#ifdef BREAK_AT_ONCE
#define BREAKS
#endif
#if defined(LINGER_AFTER_DEADLINE) || defined(LINGER_IGNORES_TIMER) || defined(LINGER_LEAVES_OLD)
#define LINGERS
#endif
#ifdef NO_DRIFT
#define D 0
#else
#define D 1           /* lease.Drift: how far a client's clock may lag within a TTL */
#endif
#define A 0
#define B 1
#define TOKENS (TOKENS_A + TOKENS_B)

/* client states */
#define IDLE 0
#define TRY  1
#define HOLD 2
#define LINGER 3      /* the process has the lease, but no caller does; only with LINGERS */
/* the command whose reply a client awaits */
#define NOTHING 0
#define ACQUIRE 1
#define RENEW   2
/* replies; "own" means that the key already had the token */
mtype = { none, granted, own, held }; /* "held" is never delivered: a client may retry at any time */

typedef Client {      /* a process with its Locker: series of attempts, lease, grant */
	byte at;
	byte token;       /* of the series or lease; never reused */
	byte sends;
	byte awaits;
	byte age;         /* since the send, which is timed before the request can arrive */
	mtype reply;
	byte replyFence;
	byte left;        /* until the deadline, on its own clock: Valid() is left > 0 */
	byte steady;      /* ticks until its clock may miss another */
	byte fence;       /* of the current grant */
	byte next;        /* the fence reserved for a handoff, or 0 */
	bool old;         /* an ended grant is still valid; only with the LEAVES_OLD switches */
	bool due;         /* the timer of a lingering lease has fired, and its release will follow */
	byte early        /* a fence taken before the lock; only with FENCE_BEFORE_SET */
};
Client c[2];

byte key, keyTTL;     /* the server's key (a token, or 0) and its remaining TTL */
byte counter;         /* the server's fence counter */
bool broken;          /* the value has the suffix ":broken"; only with BREAKS */

/*
 * Messages in flight. Acquires are counted, because each may raise the counter. The
 * others stay deliverable forever, so they may repeat. A message that is never delivered
 * was dropped.
 */
byte acquires[TOKENS + 1];
bool renews[TOKENS + 1], shorts[TOKENS + 1], deletes[TOKENS + 1];
byte copies = COPIES;

/* The writer of the one delayed write: 0 for none, A + 1, B + 1, or PAST if its grant has ended. */
byte late, lateFence;
#define PAST 3
bool stale;           /* ghost: a write of a newer grant has been accepted since */
byte seen;            /* the highest fence that the resource has accepted */
byte lastFence;       /* ghost: the latest grant's fence */

byte i, f;            /* scratch within a step */
mtype r = none;
int instant;          /* for traces only, else always 0 */
#ifdef TRACE
#define PASSES instant++
#else
#define PASSES instant = 0
#endif

#define NAME(x) (65 + x)
#define valid(x) (c[x].at == HOLD && c[x].left > 0)
#define leased(x) (c[x].at >= HOLD && c[x].left > 0)
#define max(x, y) ((x) > (y) -> (x) : (y))

/* Checks the invariants that a grant could break. Only a grant makes a client valid again. */
inline begin(x, n) {
	c[x].fence = n;
	printf("%d  %c: is granted the lock with fence %d, valid for %d\n", instant, NAME(x), n, c[x].left);
	assert(!(valid(x) && valid(1 - x))); /* valid holders are disjoint, over processes */
	assert(!c[x].old);                   /* valid holders are disjoint, within a process */
#if !defined(FENCE_AFTER_SET) && !defined(TOKEN_REUSED) /* these two show the consequences instead */
	assert(n > lastFence);               /* fences rise */
#endif
	lastFence = n
}

inline ended(x) {
	if :: late == x + 1 -> late = PAST :: else fi
}

/*
 * Ends a series or lease; the next one uses a new token. From now on, any command for
 * the old token may arrive, even one that was never sent. That only adds behaviors, and
 * saves states.
 */
inline over(x) {
	renews[c[x].token] = true; shorts[c[x].token] = true; deletes[c[x].token] = true;
	ended(x); used(x);
	c[x].at = IDLE; c[x].left = 0; c[x].steady = 0; c[x].fence = 0; c[x].next = 0; c[x].old = false; c[x].sends = 0;
	c[x].early = 0; c[x].due = false;
#ifndef TOKEN_REUSED
	c[x].token++
#endif
}

/* Each command begins with sent = lease.Now(), and abandons the reply to any earlier one. */
inline send(x, what) {
	c[x].awaits = what; c[x].age = 0; c[x].reply = none; c[x].replyFence = 0
}

inline used(x) { send(x, NOTHING) }

#ifdef FROM_REPLY
#define AGE(x) 0
#else
#define AGE(x) c[x].age
#endif
#define rest(x) (TTL - D - AGE(x)) /* what remains of the requested lease */

/* Fence.Set: a write reaches the protected resource. */
inline arrive(x, n) {
	f = n;
#ifdef FENCE_AFTER_SET
	counter++; f = counter; /* the writer takes its fence only now */
#endif
	if
#ifndef NO_FENCE_CHECK
	:: f < seen -> printf("%d      resource: refuses a write with fence %d\n", instant, f)
#endif
	:: else ->
		printf("%d      resource: accepts a write with fence %d\n", instant, f);
		seen = max(seen, f);
		if
		:: x == PAST -> assert(!stale) /* no stale write is accepted */
		:: x != PAST && late != 0 && late != x + 1 -> stale = true
		:: else
		fi
	fi;
	f = 0
}

proctype client(byte x; byte last) {
	do
	/*
	 * ownedSeries.try: a first try, or a retry with the same token after "held" or an outcome
	 * in doubt
	 */
	:: d_step { c[x].at < HOLD && c[x].token <= last && c[x].sends < SENDS ->
#ifdef FENCE_BEFORE_SET
		if :: c[x].sends == 0 -> counter++; c[x].early = counter :: else fi;
#endif
		c[x].at = TRY; c[x].sends++; acquires[c[x].token]++;
		printf("%d  %c: sends acquire, token %d\n", instant, NAME(x), c[x].token);
		send(x, ACQUIRE) }

	/*
	 * decode: a grant counts only before its deadline (the code requires a quarter of the
	 * TTL); otherwise errUnusable
	 */
	:: d_step { c[x].awaits == ACQUIRE && (c[x].reply == granted || c[x].reply == own) ->
		c[x].left = rest(x); f = c[x].replyFence; i = (c[x].reply == granted && x == A -> f + 1 : 0);
#ifdef FENCE_BEFORE_SET
		f = c[x].early; i = 0;
#endif
		used(x);
		if
#ifdef GRANT_AFTER_DEADLINE
		:: true ->
#else
		:: c[x].left > 0 ->
#endif
			c[x].at = HOLD; c[x].sends = 0; c[x].next = i; begin(x, f)
		:: else ->
			printf("%d  %c: granted too late\n", instant, NAME(x))
		fi; f = 0; i = 0 }

	/* attemptSeries.close, attemptSeries.rollBack: give up, send a delete and retire the token */
	:: d_step { c[x].at == TRY ->
		printf("%d  %c: gives up, sends delete, token %d\n", instant, NAME(x), c[x].token);
		over(x) }

	/* renewAll(), renew() */
	:: d_step { leased(x) && late != x + 1 ->
		printf("%d  %c: sends renew, token %d\n", instant, NAME(x), c[x].token);
		renews[c[x].token] = true; send(x, RENEW) }

	/*
	 * Extend with less than the TTL, or Lease.Renewal near WithMaxHold. It cannot move
	 * the deadline.
	 */
	:: d_step { EXTENDS && valid(x) && late != x + 1 && !shorts[c[x].token] ->
		printf("%d  %c: sends Extend, for %d, token %d\n", instant, NAME(x), SHORT, c[x].token);
		shorts[c[x].token] = true }

	/* watchdog.expire, Lease.Check: the deadline passes, and a delete follows */
	:: d_step { c[x].at >= HOLD && c[x].left == 0 ->
		printf("%d  %c: lost at the deadline, a delete is sent, token %d\n", instant, NAME(x), c[x].token);
		over(x) }

	/* Release(): Grant.End, then the delete */
	:: d_step { valid(x) ->
		printf("%d  %c: Release sends delete, token %d\n", instant, NAME(x), c[x].token);
		over(x) }

	/* Coordinator.handOff, Grant.HandOff: another grant of the same lease, without a command */
#ifdef HANDOFF_AFTER_DEADLINE
	:: d_step { c[x].at == HOLD && c[x].next != 0 ->
#else
	:: d_step { valid(x) && c[x].next != 0 ->
#endif
#ifdef HANDOFF_LEAVES_OLD
		c[x].old = true;
#endif
#ifdef HANDOFF_KEEPS_FENCE
		f = c[x].fence;
#else
		f = c[x].next;
#endif
		c[x].next = 0;
		printf("%d  %c: hands off within its process\n", instant, NAME(x));
		ended(x);
		begin(x, f); f = 0 }

#ifdef LINGERS
	/* Coordinator.linger, Grant.Linger: the caller leaves, and the lease is still renewed */
	:: d_step { valid(x) && !c[x].due ->
#ifdef LINGER_LEAVES_OLD
		c[x].old = true;
#endif
		printf("%d  %c: Release returns, the lease lingers\n", instant, NAME(x));
		ended(x); c[x].at = LINGER; c[x].fence = 0 }

	/* lingering.take: a handoff to a caller that arrives later, if that can stop the timer */
#if defined(LINGER_AFTER_DEADLINE)
	:: d_step { c[x].at == LINGER && !c[x].due && c[x].next != 0 ->
#elif defined(LINGER_IGNORES_TIMER)
	:: d_step { c[x].at == LINGER && c[x].left > 0 && c[x].next != 0 ->
#else
	:: d_step { c[x].at == LINGER && c[x].left > 0 && !c[x].due && c[x].next != 0 ->
#endif
		printf("%d  %c: a new caller takes the lingering lease\n", instant, NAME(x));
		c[x].at = HOLD; f = c[x].next; c[x].next = 0;
		begin(x, f); f = 0 }

	/* The timer fires, and its goroutine runs lingering.release at any later time. */
	:: d_step { c[x].at == LINGER && !c[x].due ->
		printf("%d  %c: the timer fires\n", instant, NAME(x));
		c[x].due = true }
	:: d_step { c[x].due ->
		printf("%d  %c: the background release sends delete, token %d\n", instant, NAME(x), c[x].token);
		if
		:: c[x].at == LINGER -> over(x)
		:: else -> deletes[c[x].token] = true; c[x].due = false /* it ends no other caller's grant */
		fi }
#endif

	/*
	 * The holder checks Valid and writes. The write arrives at once, or at any later
	 * time. One delayed write is enough, and it can be its grant's last action.
	 */
	:: d_step { WRITES && valid(x) && late != x + 1 ->
		printf("%d  %c: is valid, writes with fence %d\n", instant, NAME(x), c[x].fence);
		arrive(x, c[x].fence) }
	:: d_step { WRITES && valid(x) && late == 0 ->
		printf("%d  %c: is valid, begins to write with fence %d\n", instant, NAME(x), c[x].fence);
		late = x + 1; lateFence = c[x].fence; used(x) }
	od
}

#define waits(x, t, what) (c[x].awaits == what && c[x].token == t && c[x].reply == none)

/* reserve_fences in lua/acquire.lua: f is the first fence. A reserves one more, for a handoff. */
inline raise(x) {
#if defined(FENCE_BEFORE_SET) || defined(FENCE_AFTER_SET)
	f = 0
#else
	f = counter + 1; counter = f + (x == A -> 1 : 0)
#endif
}

/* lua/acquire.lua; r is the reply */
inline acquire(x, t) {
	if
	:: key == 0 ->
		raise(x); key = t; keyTTL = TTL; r = granted
	:: key == t && !broken ->
#ifndef OWN_NOT_RAISED
		keyTTL = TTL;
#endif
		f = counter; r = own;
		if :: counter == 0 -> raise(x) :: else fi
	:: else -> r = held; f = 0
	fi;
	printf("%d      server: acquireScript, token %d: %e\n", instant, t, r);
	if
	:: waits(x, t, ACQUIRE) && r != held -> c[x].reply = r; c[x].replyFence = f
	:: else
	fi;
	r = none; f = 0
}

/*
 * lua/renew.lua. The client uses the reply at once or never, since a late one gives no
 * better deadline.
 */
inline renew(x, t, ttl1, replied) {
	if
#ifdef SHORTENS
	:: key == t && !broken -> keyTTL = ttl1
#else
	:: key == t && !broken -> keyTTL = max(keyTTL, ttl1)
#endif
	:: else
	fi;
	printf("%d      server: renewScript, token %d, for %d: %d\n", instant, t, ttl1, key == t && !broken);
	if
	:: replied && key == t && !broken -> /* Lease.Renewed, Lease.Confirm: a valid deadline only moves forward */
		f = rest(x); c[x].left = max(c[x].left, f); f = 0;
		printf("%d  %c: confirm, valid for %d\n", instant, NAME(x), c[x].left);
		used(x)
	:: replied && (key != t || broken) -> /* Lease.MarkLost */
		printf("%d  %c: lost, the key is gone or the lock broken\n", instant, NAME(x));
		over(x)
	:: else
	fi
}

/* The network and the server, for the messages of one token. */
proctype server(byte x; byte t) {
	do
	:: d_step { acquires[t] > 0 -> acquires[t]--; acquire(x, t) }
	:: d_step { acquires[t] > 0 && copies > 0 -> copies--; acquire(x, t) }
	:: d_step { renews[t] -> renew(x, t, TTL, false) }
	:: d_step { waits(x, t, RENEW) && leased(x) -> renew(x, t, TTL, true) }
	:: d_step { shorts[t] -> renew(x, t, SHORT, false) }
	/* lua/release.lua; its reply changes nothing */
#ifdef PLAIN_DEL
	:: d_step { deletes[t] && key != 0 ->
#else
	:: d_step { deletes[t] && key == t ->
#endif
		printf("%d      server: releaseScript, token %d\n", instant, t);
		assert(key == t); /* nobody deletes another's lock */
		key = 0; keyTTL = 0; broken = false }
	od
}

#ifdef BREAKS
/* lua/break.lua: the key keeps its TTL, so the holder stops before the next one starts */
proctype operator() {
	do
	:: d_step { key != 0 && !broken ->
		printf("%d      server: breakScript\n", instant);
#ifdef BREAK_AT_ONCE
		key = 0; keyTTL = 0
#else
		broken = true
#endif
		}
	od
}
#endif

proctype resource() {
	do
	:: d_step { late == PAST -> arrive(PAST, lateFence); late = 0; lateFence = 0; stale = false }
	od
}

/*
 * A client's clock advances or misses the tick. Ticks are ignored while the client times
 * nothing.
 */
#define counts(x) (c[x].left > 0 || c[x].awaits != NOTHING && c[x].age < TTL - D)

inline advance(x, loses) {
	if
	:: !counts(x) -> c[x].steady = 0
	:: else ->
		if
		:: loses -> c[x].steady = TTL - 1
		:: else ->
			if :: c[x].steady > 0 -> c[x].steady-- :: else fi;
			if :: c[x].left > 0 -> c[x].left-- :: else fi;
			if :: c[x].awaits != NOTHING && c[x].age < TTL - D -> c[x].age++ :: else fi;
			if :: c[x].awaits == RENEW && c[x].age == TTL - D -> used(x) :: else fi
		fi
	fi
}

inline tick(a, b) {
	PASSES;
	if
	:: keyTTL > 0 -> keyTTL--; if :: keyTTL == 0 -> key = 0; broken = false; printf("%d      server: the key has expired\n", instant) :: else fi
	:: else
	fi;
	advance(A, a); advance(B, b)
}

#define mayLose(x) (c[x].steady == 0 && counts(x))

proctype clocks() {
	do
	:: d_step { tick(false, false); printf("%d  tick\n", instant) }
	:: d_step { mayLose(A) -> tick(true, false); printf("%d  tick, which A's clock misses\n", instant) }
	:: d_step { mayLose(B) -> tick(false, true); printf("%d  tick, which B's clock misses\n", instant) }
	:: d_step { mayLose(A) && mayLose(B) -> tick(true, true); printf("%d  tick, which both clocks miss\n", instant) }
	od
}

#ifdef FORGETS_KEY
proctype failover() { d_step { key != 0 -> key = 0; keyTTL = 0; printf("%d      server: loses the key\n", instant) } }
#endif
#ifdef FORGETS_COUNTER
proctype failover() { d_step { counter > 0 -> counter = 0; printf("%d      server: loses the counter\n", instant) } }
#endif

init {
	atomic {
		c[A].reply = none; c[B].reply = none; c[A].token = 1; c[B].token = TOKENS_A + 1;
		run client(A, TOKENS_A); run client(B, TOKENS);
		i = 1;
		do
		:: i <= TOKENS_A -> run server(A, i); i++
		:: i > TOKENS_A && i <= TOKENS -> run server(B, i); i++
		:: else -> break
		od;
		i = 0;
		run resource(); run clocks();
#ifdef BREAKS
		run operator();
#endif
#if defined(FORGETS_KEY) || defined(FORGETS_COUNTER)
		run failover()
#endif
	}
}
