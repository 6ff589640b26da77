/*
 * How the semaphore's scripts allocate permits. README.md explains how to run the model
 * and what it omits.
 *
 * Each permit is a lock, so lock.pml covers deadlines and late messages. Here a holder
 * trusts its permit for as long as the server keeps it, and any script may run at any
 * time.
 */
#ifndef TTL
#define TTL 3
#endif
#define LASTS 2       /* the TTL of a permit that a release grants to a waiter */
#ifndef N
#define N 2           /* permits */
#endif
#define TOKENS 4

typedef Token {
	bool has;         /* the token has a field, possibly an expired one */
	byte ends;        /* ticks until it expires */
	byte permit
};
Token t[TOKENS];

/* the semaphore's header, stored in the field "places" */
byte count = N;
bool resized;
byte soonest;         /* no permit expires in fewer ticks than this */
bool known;           /* soonest was set */
byte used;
bool free[N];

byte i, j, k, taken, chosen; /* scratch within a step */
int instant;          /* for traces only, else always 0 */
#ifdef TRACE
#define PASSES instant++
#else
#define PASSES instant = 0
#endif

#define isLive(x) (t[x].has && t[x].ends > 0)

inline countTaken() {
	taken = 0; i = 0;
	do
#ifdef COUNTS_LIVE
	:: i < TOKENS && isLive(i) -> taken++; i++
	:: i < TOKENS && !isLive(i) -> i++
#else
	:: i < TOKENS && t[i].has -> taken++; i++
	:: i < TOKENS && !t[i].has -> i++
#endif
	:: else -> break
	od;
	i = 0
}

/* Deletes a token's field and frees its permit. */
inline leave(x) {
#ifdef FREES_TWICE
	if :: t[x].permit < count -> free[t[x].permit] = true :: else fi;
	t[x].has = false;
#else
	if
	:: t[x].has ->
		t[x].has = false; t[x].ends = 0;
		if :: t[x].permit < count -> free[t[x].permit] = true :: else fi;
		t[x].permit = 0
	:: else
	fi;
#endif
	countTaken();
	if
	:: taken == 0 && !resized -> /* the key is deleted */
		known = false; soonest = 0; used = 0; j = 0;
		do :: j < N -> free[j] = false; j++ :: else -> break od;
		j = 0
	:: else
	fi
}

/* Frees the expired permits, and finds the next expiry. */
inline sweep() {
	k = 0;
	do
	:: k < TOKENS && t[k].has && t[k].ends == 0 -> leave(k); k++
	:: k < TOKENS && !(t[k].has && t[k].ends == 0) -> k++
	:: else -> break
	od;
	k = 0; soonest = 0; known = false;
	do
	:: k < TOKENS && t[k].has && (!known || t[k].ends < soonest) -> known = true; soonest = t[k].ends; k++
	:: k < TOKENS && !(t[k].has && (!known || t[k].ends < soonest)) -> k++
	:: else -> break
	od;
	k = 0
}

/* Sets chosen to a free permit, or to the one that x is about to free. */
inline choose(x) {
	chosen = 0;
	do
	:: chosen < N && !free[chosen] -> chosen++
	:: else -> break
	od;
	if
#ifdef KEEPS_PERMIT
	:: x < TOKENS && t[x].has -> chosen = t[x].permit
#elif defined(COUNTS_ON)
	:: x < TOKENS && t[x].has && t[x].permit < count -> chosen = t[x].permit
#else
	:: x < TOKENS && t[x].has && (t[x].permit < count || chosen == N) -> chosen = t[x].permit
#endif
	:: else ->
		if
		:: chosen == N -> chosen = used; used++
		:: else -> free[chosen] = false
		fi
	fi
}

/* Sets the expiry of a token's permit. */
inline write(x, ticks) {
	t[x].ends = ticks;
#ifndef NOT_LOWERED
	if :: !known || ticks < soonest -> soonest = ticks; known = true :: else fi
#endif
}

/* Grants the chosen permit to x. After a shrink, a handover may pass on an excess permit. */
inline begin(x, ticks, takesOver) {
	printf("%d  token %d has permit %d, for %d\n", instant, x, chosen, ticks);
	assert(takesOver || chosen < count); /* no permit is out of range */
	t[x].has = true; t[x].permit = chosen; chosen = 0;
	write(x, ticks);
	i = 0; taken = 0;
	do
	:: i < TOKENS && isLive(i) -> taken++;
		assert(i == x || t[i].permit != t[x].permit); /* no permit has two holders */
		i++
	:: i < TOKENS && !isLive(i) -> i++
	:: else -> break
	od;
	assert(takesOver || taken <= count); /* holders never exceed the limit */
	i = 0; taken = 0
}

/* x acquires a permit, or retries. */
inline acquire(x) {
	if :: t[x].has && t[x].ends == 0 -> leave(x) :: else fi;
	if
	:: t[x].has -> write(x, TTL)
	:: else ->
		countTaken();
		if :: taken >= count && soonest == 0 -> sweep(); countTaken() :: else fi;
		if
		:: taken < count -> choose(TOKENS); begin(x, TTL, false)
		:: else -> taken = 0
		fi
	fi
}

/* x releases its permit. The waiter heir gets it, unless there are more holders than permits. */
inline end(x, heir) {
	countTaken();
	if
	:: t[x].has && t[x].ends > 0 && heir != x && !t[heir].has && taken <= count ->
		choose(x);
		printf("%d  token %d releases its permit to a waiter\n", instant, x);
		t[x].has = false; t[x].ends = 0; t[x].permit = 0;
		begin(heir, LASTS, false)
	:: else -> taken = 0; printf("%d  token %d leaves\n", instant, x); leave(x)
	fi;
	taken = 0
}

/* heir resumes x's permit with a ticket. */
inline takeOver(x, heir) {
	choose(x);
	t[x].has = false; t[x].ends = 0; t[x].permit = 0;
	begin(heir, TTL, true)
}

inline resize(n) {
	sweep();
	count = n; resized = true; used = n; j = 0;
	do
	:: j < N ->
		free[j] = j < n; i = 0;
		do
		:: i < TOKENS -> if :: t[i].has && t[i].permit == j -> free[j] = false :: else fi; i++
		:: else -> break
		od;
		j++
	:: else -> break
	od;
	i = 0; j = 0;
	printf("%d  resized to %d\n", instant, n)
}

inline tick() {
	PASSES; i = 0;
	do
	:: i < TOKENS -> if :: t[i].ends > 0 -> t[i].ends-- :: else fi; i++
	:: else -> break
	od;
	i = 0;
	if :: soonest > 0 -> soonest-- :: else fi;
	printf("%d  tick\n", instant)
}

proctype user(byte me) {
	do
	:: d_step { acquire(me); taken = 0 }
	/* renewal */
	:: d_step { isLive(me) -> write(me, TTL) }
	:: d_step { isLive(me) && !t[(me + 1) % TOKENS].has -> takeOver(me, (me + 1) % TOKENS) }
	/* a release or its late duplicate, with and without a waiter */
	:: d_step { end(me, (me + 1) % TOKENS) }
	:: d_step { end(me, me) }
	od
}

proctype others() {
	do
	:: d_step { tick() }
#ifdef RESIZES
	:: d_step { resize(1) }
	:: d_step { resize(N) }
#endif
	/* a dead holder's permit is reclaimed when it expires */
	:: d_step { isLive(0) || isLive(1) || isLive(2) || isLive(3) ->
		i = 0;
		do
		:: i < TOKENS -> assert(!isLive(i) || soonest <= t[i].ends); /* no permit expires before soonest */
			i++
		:: else -> break
		od;
		i = 0 }
	od
}

init {
	atomic {
		i = 0;
		do
		:: i < TOKENS -> run user(i); i++
		:: else -> break
		od;
		i = 0;
		run others()
	}
}
