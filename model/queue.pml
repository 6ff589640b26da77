/*
 * The wait queue: a release grants the lock to the next waiting process. README.md
 * explains how to run the model and what it omits.
 *
 * Two processes, A and B, compete for one name. A process that finds the lock held adds
 * its token to the wait queue once, and rechecks its entry periodically. A release sets
 * the key to the first token in the queue, and publishes the grant. Times and switches
 * are as in lock.pml.
 *
 * A waiter may be subscribed on a replica: it receives messages, but the primary does not
 * count it. The script drops an uncounted waiter without a grant. It never revokes a
 * grant, so waiters trust every one.
 *
 * A grant lasts for the waiter's whole TTL or for LASTS. The script chooses by the
 * waiter's age, which it reads from two clocks, so the model chooses freely. A waiter
 * confirms a short grant with a command. A reset of the queue is a series of "leaves the
 * queue" steps.
 *
 *   RUNS_ON_SHORT   waiters run on a short grant without confirming it
 *   REVOKES_GRANT   the script publishes a grant first, and revokes it if the publish count is 0
 *   WAKES           also follows which waiter has been woken for the end of a fairness window
 *   KEEPS_WAKEUP    a first waiter that leaves does not wake the next
 */
#ifndef TTL
#define TTL 3
#endif
#define LASTS 2       /* the TTL of a short grant */
#ifndef TOKENS_A
#define TOKENS_A 2    /* how many leases A may request; likewise for B */
#endif
#ifndef TOKENS_B
#define TOKENS_B 1
#endif
#ifndef SENDS
#define SENDS 2       /* acquires per token; the first adds the queue entry */
#endif
#ifndef SENDS_A
#define SENDS_A SENDS /* the same for A */
#endif
#ifndef RENEWS
#define RENEWS 0      /* whether holders renew */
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
/* the command whose reply a client awaits */
#define NOTHING 0
#define ENTER   1
#define RENEW   2
/* replies; "held" means queued behind another holder, and "gone" that the entry is lost */
mtype = { none, granted, own, held, gone };

typedef Client {
	byte at;
	byte token;       /* of the wait or lease; never reused */
	byte sends;
	byte sinceQueued; /* own ticks since the last send whose reply was "held"; TTL if none or older */
	byte awaits;
	byte age;         /* since the pending command was sent */
	mtype reply;
	byte replyFence;
	byte left;        /* until the deadline, on its own clock: Valid() is left > 0 */
	byte steady       /* ticks until its clock may miss another */
};
Client c[2];

byte key, keyTTL, counter; /* the key (a token, or 0), its remaining TTL, the fence counter */

byte q[TOKENS];       /* the wait queue */

/* Messages in flight. Acquires arrive once, as each may raise the counter. Others may repeat. */
bool enters[(TOKENS + 1) * (SENDS + 1)], renews[TOKENS + 1], ends[TOKENS + 1];
/* A published grant. One per token is enough: any other counts as lost. */
typedef Grant { byte lasts; byte fence };
Grant published[TOKENS + 1];

byte lastFence;       /* ghost: the latest grant's fence */
bool shortKey;        /* ghost: the key has the TTL of a short grant */
byte woken;           /* ghost, with WAKES: the token that is to try when the window ends, or 0 */
byte i, f, h;         /* scratch within a step */
mtype r = none;
byte uncounted;       /* within a script run: leading waiters with a subscriber count of 0 */
bool whole;           /* within a script run: it grants the whole TTL */
int instant;          /* for traces only, else always 0 */
#ifdef TRACE
#define PASSES instant++
#else
#define PASSES instant = 0
#endif

#define NAME(x) (65 + x)
#define valid(x) (c[x].at == HOLD && c[x].left > 0)
#define min(x, y) ((x) < (y) -> (x) : (y))
#define max(x, y) ((x) > (y) -> (x) : (y))
#define less(x, y) ((x) > (y) -> (x) - (y) : 0)
#define sent(t, n) enters[(t) * (SENDS + 1) + (n)]

inline send(x, what) { c[x].awaits = what; c[x].age = 0; c[x].reply = none; c[x].replyFence = 0 }

/* Retires a token. Any of its commands may still arrive, including a release or a dequeue. */
inline over(x) {
	renews[c[x].token] = RENEWS; ends[c[x].token] = true;
	send(x, NOTHING);
	c[x].at = IDLE; c[x].left = 0; c[x].steady = 0; c[x].sends = 0; c[x].sinceQueued = TTL;
#ifndef TOKEN_REUSED
	c[x].token++
#endif
}

/* Starts a hold, if any time remains until its deadline. */
inline begin(x, n, rest) {
	send(x, NOTHING);
	if
#ifdef GRANT_AFTER_DEADLINE
	:: true ->
#else
	:: rest > 0 ->
#endif
		c[x].at = HOLD; c[x].left = rest;
		printf("%d  %c: is granted the lock with fence %d, valid for %d\n", instant, NAME(x), n, rest);
		assert(!(valid(x) && valid(1 - x))); /* valid holders are disjoint */
#ifndef TRUSTS_TTL
		assert(!shortKey);                   /* no caller runs on less than its TTL */
#endif
		assert(n > lastFence);               /* fences rise */
		lastFence = n
	:: else ->
		printf("%d  %c: is granted the lock too late\n", instant, NAME(x))
	fi;
	f = 0
}

#if defined(FROM_MESSAGE)
#define trusted(x, t) less(published[t].lasts, D)
#elif defined(FROM_LAST_SEND)
#define trusted(x, t) less(published[t].lasts, D + (c[x].awaits == ENTER -> c[x].age : c[x].sinceQueued))
#elif defined(TRUSTS_TTL)
#define trusted(x, t) less(TTL, D + c[x].sinceQueued)
#else
#define trusted(x, t) less(published[t].lasts, D + c[x].sinceQueued)
#endif

#if defined(RUNS_ON_SHORT) || defined(TRUSTS_TTL)
#define acceptable(t) true
#else
#define acceptable(t) (published[t].lasts == TTL)
#endif

#define maySend(x) (c[x].sends < (x == A -> SENDS_A : SENDS))

inline sendEnter(x) {
	c[x].at = TRY; c[x].sends++; sent(c[x].token, c[x].sends) = true;
	printf("%d  %c: sends acquire, token %d, send %d\n", instant, NAME(x), c[x].token, c[x].sends);
	send(x, ENTER)
}

inline clearGrant(id) { published[id].lasts = 0; published[id].fence = 0 }

proctype client(byte x; byte last) {
	do
	/* acquires and queues, or rechecks its entry */
	:: d_step { c[x].at != HOLD && c[x].token <= last && maySend(x) -> sendEnter(x) }

	/* the lock was free or already its own, and has the whole TTL */
	:: d_step { c[x].awaits == ENTER && (c[x].reply == granted || c[x].reply == own) ->
		i = less(TTL, D + c[x].age); f = c[x].replyFence;
		begin(x, f, i); i = 0 }

	/* it is queued, so any grant published from now on follows this send */
	:: d_step { c[x].awaits == ENTER && c[x].reply == held ->
#ifdef CHECKS_GAPS
		/* After a gap that could hide a whole grant, no message is trusted. */
		c[x].sinceQueued = ((c[x].sends == 1 -> c[x].age : c[x].sinceQueued) >= TTL - D -> TTL : c[x].age);
#else
		c[x].sinceQueued = c[x].age;
#endif
		send(x, NOTHING) }

	/* its entry is lost, so it starts again with a new token */
	:: d_step { c[x].awaits == ENTER && c[x].reply == gone -> over(x) }

	/* a release has granted it the lock */
	:: d_step { c[x].at == TRY && published[c[x].token].lasts > 0 && acceptable(c[x].token) ->
		printf("%d  %c: receives a grant for %d\n", instant, NAME(x), published[c[x].token].lasts);
		i = trusted(x, c[x].token); f = published[c[x].token].fence;
		clearGrant(c[x].token);
		begin(x, f, i); i = 0 }

	/* the enter script confirms a short grant */
	:: d_step { c[x].at == TRY && published[c[x].token].lasts > 0 && !acceptable(c[x].token) && maySend(x) ->
		printf("%d  %c: confirms a grant\n", instant, NAME(x));
		clearGrant(c[x].token); sendEnter(x) }

	/* gives up, releases the lock, or loses it at the deadline */
	:: d_step { c[x].at == TRY || c[x].at == HOLD ->
		printf("%d  %c: ends, token %d\n", instant, NAME(x), c[x].token);
		over(x) }

	:: d_step { RENEWS && valid(x) && c[x].awaits == NOTHING ->
		printf("%d  %c: renews, token %d\n", instant, NAME(x), c[x].token);
		renews[c[x].token] = true; send(x, RENEW) }
	od
}

#define waits(x, t, what) (c[x].awaits == what && c[x].token == t && c[x].reply == none)

/* Removes t from the queue, if it is there. */
inline leave(t) {
	i = 0;
	do
	:: i < TOKENS && q[i] != t -> i++
	:: else -> break
	od;
	do
	:: i < TOKENS - 1 -> q[i] = q[i + 1]; i++
	:: i == TOKENS - 1 -> q[i] = 0; i++
	:: else -> break
	od;
	i = 0
}

/* Finds t in the queue, and appends it if this is its first send. */
inline enter(t, n) {
	i = 0;
	do
	:: i < TOKENS && q[i] != 0 && q[i] != t -> i++
	:: else -> break
	od;
	if
	:: q[i] == t -> r = held
#ifdef REGISTERS_AGAIN
	:: q[i] != t -> q[i] = t; r = held
#else
	:: q[i] != t && n == 1 -> q[i] = t; r = held
	:: q[i] != t && n > 1 -> r = gone
#endif
	fi;
	i = 0
}

/*
 * Chooses the length of a grant and the subscriber counts for one script run, so both can
 * change at any time. A run stops at the first counted waiter, so only the number of
 * uncounted ones before it matters. An unavailable count acts like a positive one. This
 * must stay outside d_step, which would always take the first option.
 */
inline chooseRun() {
	do
	:: uncounted < TOKENS && q[uncounted] != 0 -> uncounted++
	:: break
	od;
	if :: q[0] != 0 -> whole = true :: whole = false fi
}

inline endRun() { uncounted = 0; whole = false; woken = (key == 0 -> woken : 0) }

/* wake_first. It changes neither the key nor the queue, and a waiter may check at any time anyway. */
inline wakeFirst() {
#ifdef WAKES
	woken = q[0]
#else
	skip
#endif
}

/* Sets the key to t and publishes the grant, which can arrive whether or not t is counted. */
inline grant(t) {
	key = t; keyTTL = (whole -> TTL : LASTS); shortKey = keyTTL < TTL; counter++;
	published[t].lasts = keyTTL; published[t].fence = counter;
	printf("%d      server: grants the lock to token %d for %d, fence %d\n", instant, t, keyTTL, counter)
}

/*
 * Grants the free lock to the first counted waiter. The key stays free if the queue runs
 * out or the token mine comes first.
 */
inline grantNext(mine) {
	do
	:: key == 0 && q[0] != 0 && q[0] != mine ->
		h = q[0]; leave(h);
		if
		:: uncounted == 0 -> grant(h)
		:: uncounted > 0 ->
			uncounted--;
#ifdef REVOKES_GRANT
			grant(h); key = 0; keyTTL = 0; shortKey = false;
			printf("%d      server: publish count 0, revokes the grant to token %d\n", instant, h)
#else
			printf("%d      server: subscriber count 0, drops token %d\n", instant, h)
#endif
		fi
	:: else -> break
	od;
	h = 0
}

/* lua/enter.lua */
inline arrive(x, t, n) {
	if
	:: key == 0 ->
		enter(t, n); grantNext(t);
		if
		:: key == 0 -> leave(t); key = t; keyTTL = TTL; counter++; f = counter; r = granted
		:: else
		fi
	:: key == t ->
#ifndef OWN_NOT_RAISED
		keyTTL = TTL; shortKey = false;
#endif
		f = counter; r = own
	:: else -> enter(t, n)
	fi;
	printf("%d      server: acquire by token %d, send %d: %e\n", instant, t, n, r);
	if
	:: waits(x, t, ENTER) && c[x].sends == n -> c[x].reply = r; c[x].replyFence = f
	:: else
	fi;
	r = none; f = 0
}

inline renew(x, t, replied) {
	if :: key == t -> keyTTL = TTL; shortKey = false :: else fi;
	printf("%d      server: renewScript, token %d: %d\n", instant, t, key == t);
	if
	:: replied && key == t ->
		f = less(TTL, D + c[x].age); c[x].left = max(c[x].left, f); f = 0;
		send(x, NOTHING)
	:: replied && key != t -> over(x)
	:: else
	fi
}

proctype server(byte x; byte t) {
	byte n = 0;
	do
	:: atomic { sent(t, 1) -> chooseRun(); d_step { sent(t, 1) = false; arrive(x, t, 1); endRun() } }
	:: atomic { SENDS > 1 && sent(t, SENDS) -> chooseRun(); d_step { sent(t, SENDS) = false; arrive(x, t, SENDS); endRun() } }
	:: d_step { renews[t] && key == t && keyTTL < TTL -> renew(x, t, false) }
	:: d_step { waits(x, t, RENEW) && valid(x) -> renew(x, t, true) }

	/* The script that ends a wait or a lease. A late or repeated run finds nothing to end. */
#ifdef PLAIN_END
	:: atomic { ends[t] && key != 0 ->
#else
	:: atomic { ends[t] && key == t ->
#endif
		chooseRun();
		d_step {
			printf("%d      server: token %d ends\n", instant, t);
			assert(key == t); /* nobody ends another's lease */
			leave(t); key = 0; keyTTL = 0; shortKey = false;
			grantNext(0); endRun() } }
	/* the same, but the lock stays free: the queue is refused, or pollers get a chance */
	:: d_step { ends[t] && key == t && q[0] != 0 ->
		printf("%d      server: token %d ends, and leaves the lock free\n", instant, t);
		key = 0; keyTTL = 0; shortKey = false; wakeFirst() }
	/* the waiter leaves, or is dropped because it has no subscriber */
	:: d_step { q[0] != 0 && key != t ->
		printf("%d      server: token %d leaves the queue\n", instant, t);
		h = q[0]; leave(t);
#ifndef KEEPS_WAKEUP
		if :: h == t && key == 0 -> wakeFirst() :: else fi;
#endif
		h = 0;
		assert(woken == 0 || woken == q[0]) /* the first waiter of a free lock has been woken */
	}
	/* a message is lost */
	:: d_step { published[t].lasts > 0 -> clearGrant(t) }
	od
}

/*
 * A client's clock advances or misses the tick. Ticks are ignored while the client times
 * nothing.
 */
#define counts(x) (c[x].left > 0 || c[x].sinceQueued < TTL || c[x].awaits != NOTHING && c[x].age < TTL - D)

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
			if :: c[x].awaits == RENEW && c[x].age == TTL - D -> send(x, NOTHING) :: else fi;
			c[x].sinceQueued = min(c[x].sinceQueued + 1, TTL)
		fi
	fi
}

inline tick(a, b) {
	PASSES;
	if
	:: keyTTL > 0 -> keyTTL--; if :: keyTTL == 0 -> key = 0; shortKey = false; printf("%d      server: the key has expired\n", instant) :: else fi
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

init {
	atomic {
		c[A].reply = none; c[B].reply = none; c[A].sinceQueued = TTL; c[B].sinceQueued = TTL; c[A].token = 1; c[B].token = TOKENS_A + 1;
		run client(A, TOKENS_A); run client(B, TOKENS);
		i = 1;
		do
		:: i <= TOKENS_A -> run server(A, i); i++
		:: i > TOKENS_A && i <= TOKENS -> run server(B, i); i++
		:: else -> break
		od;
		i = 0;
		run clocks()
	}
}
