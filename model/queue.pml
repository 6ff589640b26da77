/*
 * Turns between processes, for Spin: a release gives the lock to the next who waits. README.md says how to run it, what it
 * leaves out, and which of it the library does.
 *
 * Two processes, A and B, want one name. Whoever finds the lock held registers its token in a queue beside the key, once, and asks
 * now and then whether that still stands. A release sets the key to the first token in the queue, and sends its process a message.
 * Times and switches are as in lock.pml.
 *
 * A waiter may be subscribed on a replica: it receives messages, but the primary does not count it. The current script drops an
 * uncounted waiter without a grant, and marks its grants as final. The legacy script publishes an unmarked grant first, and revokes
 * it if the publish count is 0.
 *
 * A grant lasts for the waiter's whole TTL or for LASTS. The script chooses by the waiter's age, which it reads from two clocks, so
 * the model chooses freely. That includes the script of release ffd54d9, which always grants what the entry asks for. A waiter
 * claims a short grant with a command. Clearing the queue after an expiry is a series of "leaves the queue" steps.
 *
 *   default         current scripts; waiters trust only final grants of the whole TTL
 *   RELEASED        that process (0 or 1) is a waiter of release ffd54d9: it asks for LASTS, and runs on that
 *   RUNS_ON_SHORT   current waiters run on a short grant too
 *   MIXED           each script run is either current or legacy
 *   REVOKES_GRANT   legacy scripts (either kind with MIXED); waiters trust unmarked grants too
 */
#ifndef TTL
#define TTL 3
#endif
#define LASTS 2       /* the TTL of a short grant */
#ifndef RELEASED
#define RELEASED 2    /* neither process */
#endif
#ifndef TOKENS_A
#define TOKENS_A 2    /* how many leases A may ask for, and B */
#endif
#ifndef TOKENS_B
#define TOKENS_B 1
#endif
#ifndef SENDS
#define SENDS 2       /* how often one may ask with one token: the first registers it */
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
#define D 1           /* lease.Drift: what a client's clock may lose on the server's within a TTL */
#endif
#define A 0
#define B 1
#define TOKENS (TOKENS_A + TOKENS_B)

/* where a client is */
#define IDLE 0
#define TRY  1
#define HOLD 2
/* what it waits for an answer to */
#define NOTHING 0
#define ENTER   1
#define RENEW   2
mtype = { none, granted, own, held, gone }; /* the answer. held: by another, and it is in the queue; gone: it no longer is */

typedef Client {
	byte at;
	byte token;       /* of the wait or lease; one that is used up is never used again */
	byte sends;
	byte heard;       /* ticks since the last send that was answered with held, on its own clock; TTL: none was, or long ago */
	byte asked;
	byte age;         /* since what is waited for was sent */
	mtype answer;
	byte answerFence;
	byte left;        /* until the deadline, on its own clock: Valid() is left > 0 */
	byte steady       /* ticks until its clock may lose one again */
};
Client c[2];

byte key, keyTTL, counter; /* the server: 0 or a token; what is left; the fence counter */

byte q[TOKENS];       /* the queue */

/* The set of messages: sends are counted out, as each may raise the counter; of the others a copy stays for ever. */
bool enters[(TOKENS + 1) * (SENDS + 1)], renews[TOKENS + 1], ends[TOKENS + 1];
/* What a release tells a waiter. Of two such messages for one token one is enough: the other was lost. */
typedef Grant { byte lasts; byte fence; bool final };
Grant told[TOKENS + 1];

byte lastFence;       /* ghost: of the last grant */
bool shortKey;        /* ghost: the key has the TTL of a short grant */
byte i, f, h;         /* scratch within a step */
mtype r = none;
byte uncounted;       /* within a script run: how many waiters at the head of the queue have a subscriber count of 0 */
bool legacy;          /* within a script run: it is the legacy script */
bool whole;           /* within a script run: it grants what the entry asks for */
int instant;          /* for traces only, else always 0 */
#ifdef TRACE
#define PASSES instant++
#else
#define PASSES instant = 0
#endif

#define NAME(x) (65 + x)
#define owner(t) ((t) <= TOKENS_A -> A : B)
#define asksFor(x) (x == RELEASED -> LASTS : TTL)
#define valid(x) (c[x].at == HOLD && c[x].left > 0)
#define min(x, y) ((x) < (y) -> (x) : (y))
#define max(x, y) ((x) > (y) -> (x) : (y))
#define less(x, y) ((x) > (y) -> (x) - (y) : 0)
#define sent(t, n) enters[(t) * (SENDS + 1) + (n)]

inline ask(x, what) { c[x].asked = what; c[x].age = 0; c[x].answer = none; c[x].answerFence = 0 }

/* Once a token is used up, all that was sent for it may arrive at any time: also a release, or what takes it out of the queue. */
inline over(x) {
	renews[c[x].token] = RENEWS; ends[c[x].token] = true;
	ask(x, NOTHING);
	c[x].at = IDLE; c[x].left = 0; c[x].steady = 0; c[x].sends = 0; c[x].heard = TTL;
#ifndef TOKEN_REUSED
	c[x].token++
#endif
}

/* A grant with the deadline that is left, if any. */
inline begin(x, n, rest) {
	ask(x, NOTHING);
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
		assert(x == RELEASED || !shortKey);  /* no caller runs on less than its TTL */
#endif
		assert(n > lastFence);               /* fences rise */
		lastFence = n
	:: else ->
		printf("%d  %c: is granted the lock too late\n", instant, NAME(x))
	fi;
	f = 0
}

#if defined(FROM_MESSAGE)
#define trusted(x, t) less(told[t].lasts, D)
#elif defined(FROM_LAST_SEND)
#define trusted(x, t) less(told[t].lasts, D + (c[x].asked == ENTER -> c[x].age : c[x].heard))
#elif defined(TRUSTS_TTL)
#define trusted(x, t) less(TTL, D + c[x].heard)
#else
#define trusted(x, t) less(told[t].lasts, D + c[x].heard)
#endif

#ifdef REVOKES_GRANT
#define isFinal(t) true
#else
#define isFinal(t) told[t].final
#endif
#if defined(RUNS_ON_SHORT) || defined(TRUSTS_TTL)
#define acceptable(t) isFinal(t)
#else
#define acceptable(t) (isFinal(t) && told[t].lasts == asksFor(x))
#endif

#define maySend(x) (c[x].sends < (x == A -> SENDS_A : SENDS))

inline sendEnter(x) {
	c[x].at = TRY; c[x].sends++; sent(c[x].token, c[x].sends) = true;
	printf("%d  %c: asks, token %d, send %d\n", instant, NAME(x), c[x].token, c[x].sends);
	ask(x, ENTER)
}

inline clearGrant(id) { told[id].lasts = 0; told[id].fence = 0; told[id].final = false }

proctype client(byte x; byte last) {
	do
	/* asks for the lock, and registers; or asks again what became of that */
	:: d_step { c[x].at != HOLD && c[x].token <= last && maySend(x) -> sendEnter(x) }

	/* the answer: it was free, or its own already; the TTL is a whole one then */
	:: d_step { c[x].asked == ENTER && (c[x].answer == granted || c[x].answer == own) ->
		i = less(TTL, D + c[x].age); f = c[x].answerFence;
		begin(x, f, i); i = 0 }

	/* it waits in the queue: what a release tells of from now on has happened after this was sent */
	:: d_step { c[x].asked == ENTER && c[x].answer == held ->
#ifdef CHECKS_GAPS
		/* After a gap that could hide a whole grant, no message is trusted. */
		c[x].heard = ((c[x].sends == 1 -> c[x].age : c[x].heard) >= asksFor(x) - D -> TTL : c[x].age);
#else
		c[x].heard = c[x].age;
#endif
		ask(x, NOTHING) }

	/* it has lost its place, and comes again with another token */
	:: d_step { c[x].asked == ENTER && c[x].answer == gone -> over(x) }

	/* a release has given it the lock */
	:: d_step { c[x].at == TRY && told[c[x].token].lasts > 0 && acceptable(c[x].token) ->
		printf("%d  %c: hears of a grant for %d\n", instant, NAME(x), told[c[x].token].lasts);
		i = trusted(x, c[x].token); f = told[c[x].token].fence;
		clearGrant(c[x].token);
		begin(x, f, i); i = 0 }

	/* an unmarked grant may have been revoked, and a short one needs its whole TTL, so the enter script has to claim it */
	:: d_step { c[x].at == TRY && told[c[x].token].lasts > 0 && !acceptable(c[x].token) && maySend(x) ->
		printf("%d  %c: claims a grant\n", instant, NAME(x));
		clearGrant(c[x].token); sendEnter(x) }

	/* gives up; or releases the lock; or hears at the deadline that it is lost */
	:: d_step { c[x].at == TRY || c[x].at == HOLD ->
		printf("%d  %c: ends, token %d\n", instant, NAME(x), c[x].token);
		over(x) }

	:: d_step { RENEWS && valid(x) && c[x].asked == NOTHING ->
		printf("%d  %c: renews, token %d\n", instant, NAME(x), c[x].token);
		renews[c[x].token] = true; ask(x, RENEW) }
	od
}

#define waits(x, t, what) (c[x].asked == what && c[x].token == t && c[x].answer == none)

/* takes t out of the queue; i is TOKENS if it is not there */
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

/* looks for t in the queue, and registers it behind the others if it comes for the first time */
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
 * Chooses the script version and the subscriber counts for one script run, so both can change at any time. A run stops at the
 * first counted waiter, so only the number of uncounted ones before it matters. An unavailable count acts like a positive one.
 * This must stay outside d_step, which would always take the first option.
 */
inline chooseRun() {
	do
	:: uncounted < TOKENS && q[uncounted] != 0 -> uncounted++
	:: break
	od;
	if :: q[0] != 0 -> whole = true :: whole = false fi;
#if defined(MIXED)
	if :: legacy = false :: legacy = true fi
#elif defined(REVOKES_GRANT)
	legacy = true
#else
	legacy = false
#endif
}

inline endRun() { uncounted = 0; legacy = false; whole = false }

/* Sets the key to t and publishes the grant. The message can arrive whether or not t is counted. */
inline grant(t) {
	key = t; keyTTL = (whole || legacy -> asksFor(owner(t)) : LASTS); shortKey = keyTTL < TTL; counter++;
	told[t].lasts = keyTTL; told[t].fence = counter; told[t].final = !legacy;
	printf("%d      server: gives the lock to token %d for %d, fence %d\n", instant, t, keyTTL, counter)
}

/* Grants the free lock to the first counted waiter. The key stays free if the queue runs out or the token mine comes first. */
inline give(mine) {
	do
	:: key == 0 && q[0] != 0 && q[0] != mine ->
		h = q[0]; leave(h);
		if
		:: uncounted == 0 -> grant(h)
		:: uncounted > 0 && !legacy ->
			uncounted--;
			printf("%d      server: subscriber count 0, drops token %d\n", instant, h)
		:: uncounted > 0 && legacy ->
			uncounted--; grant(h); key = 0; keyTTL = 0; shortKey = false;
			printf("%d      server: publish count 0, revokes the grant to token %d\n", instant, h)
		fi
	:: else -> break
	od;
	h = 0
}

/* the script that asks */
inline arrive(x, t, n) {
	if
	:: key == 0 ->
		enter(t, n); give(t);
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
	printf("%d      server: token %d asks, send %d: %e\n", instant, t, n, r);
	if
	:: waits(x, t, ENTER) && c[x].sends == n -> c[x].answer = r; c[x].answerFence = f
	:: else
	fi;
	r = none; f = 0
}

inline renew(x, t, heard) {
	if :: key == t -> keyTTL = TTL; shortKey = false :: else fi;
	printf("%d      server: renewScript, token %d: %d\n", instant, t, key == t);
	if
	:: heard && key == t ->
		f = less(TTL, D + c[x].age); c[x].left = max(c[x].left, f); f = 0;
		ask(x, NOTHING)
	:: heard && key != t -> over(x)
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

	/* The script that ends a wait or a lease. Late or repeated it finds nothing of the token's. */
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
			give(0); endRun() } }
	/* the same where the queue is refused, or where others who only ask are to have a chance: the lock is free */
	:: d_step { ends[t] && key == t && q[0] != 0 ->
		printf("%d      server: token %d ends, and leaves the lock free\n", instant, t);
		key = 0; keyTTL = 0; shortKey = false }
	/* the end of its wait; or nobody hears what is told to it, so it has no place any more */
	:: d_step { q[0] != 0 && key != t -> printf("%d      server: token %d leaves the queue\n", instant, t); leave(t) }
	/* a message is lost */
	:: d_step { told[t].lasts > 0 -> clearGrant(t) }
	od
}

/* A client's clock goes on by one, or loses that tick; a tick that it uses for nothing does not count. */
#define counts(x) (c[x].left > 0 || c[x].heard < TTL || c[x].asked != NOTHING && c[x].age < TTL - D)

inline advance(x, loses) {
	if
	:: !counts(x) -> c[x].steady = 0
	:: else ->
		if
		:: loses -> c[x].steady = TTL - 1
		:: else ->
			if :: c[x].steady > 0 -> c[x].steady-- :: else fi;
			if :: c[x].left > 0 -> c[x].left-- :: else fi;
			if :: c[x].asked != NOTHING && c[x].age < TTL - D -> c[x].age++ :: else fi;
			if :: c[x].asked == RENEW && c[x].age == TTL - D -> ask(x, NOTHING) :: else fi;
			c[x].heard = min(c[x].heard + 1, TTL)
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
	:: d_step { mayLose(A) -> tick(true, false); printf("%d  tick, which A's clock loses\n", instant) }
	:: d_step { mayLose(B) -> tick(false, true); printf("%d  tick, which B's clock loses\n", instant) }
	:: d_step { mayLose(A) && mayLose(B) -> tick(true, true); printf("%d  tick, which both clocks lose\n", instant) }
	od
}

init {
	atomic {
		c[A].answer = none; c[B].answer = none; c[A].heard = TTL; c[B].heard = TTL; c[A].token = 1; c[B].token = TOKENS_A + 1;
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
