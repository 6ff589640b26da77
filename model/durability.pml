/*
 * The restart check, WithGracePeriod and WithReplicas on a server that loses data.
 * README.md explains the instances, the switches and the reductions.
 *
 * Each token is a client that wants the same lock once. A command whose reply
 * is used takes one step. Any command that a client may have sent can also run
 * at any later time, any number of times, with its reply unread.
 *
 * An instance sets some of these flags. Faults can repeat without limit.
 *
 *   PAUSE            the restart check, which is the default
 *   GRACE, REPLICAS  the options
 *   FLUSH            the primary loses all keys, or restarts empty; with PAUSE, only the latter
 *   RESTART          it restarts from a snapshot of any age
 *   FAILOVER         a lagging replica replaces it
 *   SPLIT            the same, and the old primary stays reachable
 *   TICKETS          token 1 may hand the lock over
 *   REUSES           token 1 may want the lock again, as a claim's token does
 *   RENEWS_EARLY     the TTL exceeds the pause, but holders renew within the pause
 *   LONG_KEYS        token 1 writes its key for twice the TTL, as a scheduled job does
 *   FENCES=n         grants and handoffs use fences, up to n
 */
#ifndef TOKENS
#define TOKENS 3  /* at most; see route */
#endif
#ifndef WAITERS
#define WAITERS 1 /* this many of the last tokens use the wait queue */
#endif
#ifndef TTL
#define TTL 2
#endif
#if LEASE_TOO_LONG || RENEWS_EARLY
#define PERIOD (TTL - 1)
#else
#define PERIOD TTL
#endif
#define TICKET 1

#define PRIMARY 0
#define OLD_PRIMARY 1
#define REPLICA 2
#define SNAPSHOT 3

typedef Data {
	byte key;     /* a token, or 0 */
	byte ttl;
	byte queue;   /* a set of tokens, which covers every order */
	byte counter;
	byte epoch    /* 1 + its age, capped; 0 if missing or with another ID. With PAUSE, 1 + the uptime */
};
Data db[4];
bool split;       /* the old primary is reachable */

#define WAITING 0
#define CONFIRMING 1 /* only with CONFIRMS_BY_RENEWAL */
#define HOLDING 2
#define ENDED 3      /* released, handed over or expired */
#define ABANDONED 4  /* gave up without holding the lock */

byte phase[TOKENS + 1];
byte left[TOKENS + 1];    /* until the deadline */
byte pending[TOKENS + 1]; /* the fence that awaits confirmation */
bool offered;             /* the ticket exists */

/* History, for the assertions. */
byte lastFence;
byte flushed;             /* the holder whose key was flushed */
bool resumed;

/* Set and cleared within a step. */
byte node;                /* where the command runs */
byte next;                /* the waiter that gets a free lock, or 0 */
bool ok, wrote, redeems;
byte i;

/* The time is counted only in traces, which keeps the search finite. */
int instant;

#define here db[node]
#define age (here.epoch - 1)
#define mask(t) (1 << (t))
#define queues(t) ((t) > TOKENS - WAITERS)
#define queued(t) ((here.queue & mask(t)) != 0)

#if GRACE || PAUSE
#define inPeriod (age < PERIOD)
#else
#define inPeriod false
#endif

#if TRUSTS_MESSAGE || TRUSTS_UNREPLICATED || !(GRACE || REPLICAS)
#define TRUSTING 1
#endif

inline erase(n) {
	db[n].key = 0; db[n].ttl = 0; db[n].queue = 0; db[n].counter = 0; db[n].epoch = 0
}

/* A copy serves under a new replication ID, so its epoch key never matches. */
inline copy(to, from) {
	db[to].key = db[from].key; db[to].ttl = db[from].ttl;
	db[to].queue = db[from].queue; db[to].counter = db[from].counter;
#if IGNORES_ID
	db[to].epoch = db[from].epoch
#else
	db[to].epoch = 0
#endif
}

/* Client state */

inline useFence(t, fence) {
#if FENCES
	printf("%d  token %d: uses fence %d\n", instant, t, fence);
	assert(fence > lastFence); /* fences increase */
	lastFence = fence
#else
	skip
#endif
}

inline hold(t, ticks, fence) {
	printf("%d  token %d: holds the lock, valid for %d\n", instant, t, ticks);
	for (i : 1 .. TOKENS) {
		assert(phase[i] != HOLDING) /* valid holders never overlap */
	}
	useFence(t, fence);
	phase[t] = HOLDING; left[t] = ticks; pending[t] = 0
}

inline finish(t) {
	phase[t] = (phase[t] == HOLDING -> ENDED : ABANDONED);
	left[t] = 0; pending[t] = 0
}

/* Scripts. Those with a reply set ok if the token has the key afterwards. */

inline logServer() {
	if
	:: node == PRIMARY -> printf("%d      primary: ", instant)
	:: else -> printf("%d      old primary: ", instant)
	fi
}

inline readEpoch() {
	if
#if GRACE
	:: here.epoch == 0 -> here.epoch = 1; logServer(); printf("a grace period begins\n")
#endif
	:: else
	fi
}

inline reserveFence() {
#if FENCES
	here.counter++
#else
	skip
#endif
}

inline grant(t) {
	here.key = t; here.ttl = TTL; here.queue = here.queue & ~mask(t);
	reserveFence(); wrote = true;
	logServer(); printf("grants the lock to token %d\n", t)
}

inline grantNext() {
	grant(next);
	if
#if TRUSTING
	:: phase[next] == WAITING && left[next] > 0 ->
		printf("%d  token %d: trusts the grant message\n", instant, next);
		hold(next, left[next], here.counter)
#endif
	:: else
	fi
}

inline raiseTTL() {
#if WAITS_WITHOUT_WRITE
	wrote = wrote || here.ttl < TTL;
#else
	wrote = true;
#endif
	here.ttl = (here.ttl > TTL -> here.ttl : TTL); ok = true;
	logServer(); printf("finds token %d, and resets its TTL\n", here.key)
}

#if OWN_IN_PERIOD
#define refused(t, resume) (inPeriod && here.key != t)
#elif TICKET_IN_PERIOD || PAUSE
#define refused(t, resume) (inPeriod && !(resume && here.key == TICKET))
#else
#define refused(t, resume) inPeriod
#endif

/* acquire.lua or enter.lua, with lib/grace.lua or lib/restart.lua */
inline acquireScript(t, resume) {
	readEpoch();
	if
	:: refused(t, resume)
	:: else ->
		if
		:: queues(t) && !resume && here.key == 0 && next != 0 && next != t -> grantNext()
		:: else
		fi;
		if
		:: here.key == t -> raiseTTL()
		:: here.key == (resume -> TICKET : 0) -> grant(t); ok = true
		:: queues(t) && !resume && here.key != 0 && here.key != t ->
			here.queue = here.queue | mask(t);
			logServer(); printf("queues token %d\n", t)
		:: else
		fi;
		if
#if LONG_KEYS
		:: ok && t == 1 -> here.ttl = 2 * TTL
#endif
		:: else
		fi
	fi
}

#if RESTORES_OVER_ANY
#define replaceable true
#else
#define replaceable (age + here.ttl < TTL)
#endif

inline restoreKey(t, renews) {
	readEpoch();
	if
	:: inPeriod && here.key != t && (here.key == 0 || renews && replaceable) ->
		here.key = t; here.ttl = TTL; wrote = true;
		logServer(); printf("restores token %d\n", t)
	:: else
	fi
}

inline renewScript(t) { if :: here.key == t -> raiseTTL() :: else fi }

inline releaseScript(t) {
	if
	:: here.key == t ->
		here.key = 0; here.ttl = 0;
		logServer(); printf("releases token %d\n", t);
		if :: next != 0 -> grantNext() :: else fi
	:: else
	fi
}

/*
 * WAIT covers only what this command wrote. It fails on an old primary, whose
 * replica has left. A timeout elsewhere is the same as an unread reply.
 */
inline wait() {
	if
#if REPLICAS
	:: ok && node == OLD_PRIMARY -> ok = false
	:: ok && node == PRIMARY && !wrote -> logServer(); printf("WAIT has no write to wait for\n")
	:: ok && node == PRIMARY && wrote ->
#if TOO_FEW_REPLICAS
		logServer(); printf("WAIT counts another replica\n")
#else
#if FAILOVER || SPLIT
		copy(REPLICA, PRIMARY);
#endif
		logServer(); printf("WAIT counts the replica\n")
#endif
#endif
	:: else
	fi
}

/* Commands whose reply is used */

inline acquire(t, resume) {
	redeems = resume && here.key == TICKET;
	acquireScript(t, resume);
#if !CONFIRMS_BY_RENEWAL
	wait();
#endif
	if
	:: ok ->
#if CONFIRMS_BY_RENEWAL
		phase[t] = CONFIRMING; left[t] = TTL; pending[t] = here.counter
#elif TRUSTS_LONG_KEY
		hold(t, here.ttl, here.counter);
#else
		hold(t, TTL, here.counter);
#endif
#if TICKET_USED_TWICE
		assert(!(redeems && resumed)); /* a ticket is used at most once */
		resumed = resumed || redeems
#endif
#if TRUSTING
	/* A queued grant's deadline counts from here, as in queue.pml. */
	:: !ok && !inPeriod && queued(t) -> left[t] = TTL
#endif
	:: else
	fi
}

inline renew(t) {
	renewScript(t);
#if !RENEWS_WITHOUT_WAIT
	wait();
#endif
	if
	:: ok ->
		left[t] = TTL;
		printf("%d  token %d: renewed, valid for %d\n", instant, t, TTL);
#if HOLDER_SURVIVES
		assert(flushed != t || inPeriod) /* no holder outlasts a flush and its grace period */
#endif
	:: else
	fi
}

/* prolong.lua, and a handoff that uses the fence */
inline prolong(t) {
	/* The holder sends its highest fence as a floor. */
	if :: here.counter < lastFence -> here.counter = lastFence :: else fi;
	reserveFence(); raiseTTL();
#if !RESERVES_WITHOUT_WAIT
	wait();
#endif
	if :: ok -> useFence(t, here.counter) :: else fi
}

/*
 * Chooses the server and the next waiter for one command. This must stay
 * outside d_step, which would always take the first option.
 */
inline route() {
	if :: node = PRIMARY :: split -> node = OLD_PRIMARY fi;
	if :: next = 0 :: queued(1) -> next = 1 :: queued(2) -> next = 2 :: queued(3) -> next = 3 fi
}

#if FENCES
#define inBounds (db[PRIMARY].counter < FENCES && db[OLD_PRIMARY].counter < FENCES)
#else
#define inBounds true
#endif

#define command(guard, text, body) atomic { inBounds && (guard) -> route(); d_step { \
	printf("%d  token %d: ", instant, self); printf(text); body; \
	node = 0; next = 0; ok = false; wrote = false; redeems = false; i = 0 } }

#define waiting (phase[self] == WAITING)
#define holding (phase[self] == HOLDING)
#define ended (phase[self] == ENDED)
#define finished (ended || phase[self] == ABANDONED)

/* The pause admits a ticket, so it relies on the application to use each only once. */
#if PAUSE && !RESUMES_TWICE
#define recipient (self == TICKET + 1)
#define releases (finished && !(offered && self == TICKET))
#else
#define recipient (self != TICKET)
#define releases finished
#endif

proctype client(byte self) {
	do
	:: command(waiting, "acquire\n", acquire(self, false))
	:: command(true, "acquire, reply unread\n", acquireScript(self, false))
	:: command(holding, "renew\n", renew(self))
	:: command(holding || ended, "renew, reply unread\n", renewScript(self))
	:: command(releases, "release\n", releaseScript(self))
	:: d_step { !finished -> printf("%d  token %d: ends\n", instant, self); finish(self) }
#if GRACE
	:: command(holding, "restore and renew\n", restoreKey(self, true); renew(self))
	:: command(holding || ended, "restore and renew, reply unread\n",
		restoreKey(self, true); renewScript(self))
	:: command(ended, "restore and release\n", restoreKey(self, false); releaseScript(self))
#endif
#if TICKETS
	:: d_step { self == TICKET && holding ->
		printf("%d  token %d: hands over\n", instant, self); finish(self); offered = true }
	:: command(offered && recipient && waiting, "resume\n", acquire(self, true))
	:: command(offered && recipient, "resume, reply unread\n", acquireScript(self, true))
#endif
#if REUSES
	:: d_step { self == 1 && ended -> printf("%d  token %d: is used again\n", instant, self); phase[self] = WAITING }
#endif
#if FENCES
	:: command(holding, "reserve a fence\n", if :: here.key == self -> prolong(self) :: else fi)
	:: command(holding || ended, "reserve a fence, reply unread\n",
		if :: here.key == self -> reserveFence(); raiseTTL() :: else fi)
#endif
#if CONFIRMS_BY_RENEWAL
	:: command(phase[self] == CONFIRMING, "confirm by renewal\n",
		renewScript(self); wait(); if :: ok -> hold(self, left[self], pending[self]) :: else fi)
#endif
	/* The waiter leaves, is skipped, or the queue expires. */
	:: command(queues(self), "loses its queue entry\n", here.queue = here.queue & ~mask(self))
	od
}

/* A restart resets the uptime and breaks every subscription, so waiters confirm their next grant. */
inline restarted() {
#if PAUSE
	db[PRIMARY].epoch = 1;
#if !TRUSTS_MESSAGE
	for (i : 1 .. TOKENS) { if :: phase[i] == WAITING -> left[i] = 0 :: else fi }
#endif
#endif
	i = 0
}

inline replacePrimary(source) {
	i = db[PRIMARY].epoch;
	copy(PRIMARY, source);
#if PERIOD_NOT_RESTARTED
	if :: i <= PERIOD -> db[PRIMARY].epoch = i :: else fi;
#endif
	i = 0;
	printf("%d      primary: the key is %d, TTL %d\n", instant, db[PRIMARY].key, db[PRIMARY].ttl)
}

/* Expiry times are absolute, so keys also age in replicas and snapshots. */
inline tick() {
#ifdef TRACE
	instant++;
#else
	instant = 0; /* a replay needs the same statements as the search */
#endif
	printf("%d  tick\n", instant);
	for (i : PRIMARY .. SNAPSHOT) {
		if :: db[i].ttl > 1 -> db[i].ttl-- :: else -> db[i].ttl = 0; db[i].key = 0 fi;
		if :: db[i].epoch > 0 && db[i].epoch <= PERIOD -> db[i].epoch++ :: else fi
	}
	for (i : 1 .. TOKENS) {
		if :: left[i] > 0 -> left[i]-- :: else fi;
		if :: left[i] == 0 && (phase[i] == HOLDING || phase[i] == CONFIRMING) -> finish(i) :: else fi
	}
	i = 0
}

#if RENEWS_EARLY
#define overdue(t) (phase[t] == HOLDING && TTL - left[t] >= PERIOD - 1)
#else
#define overdue(t) false
#endif

proctype environment() {
	do
	:: d_step { !overdue(1) && !overdue(2) && !overdue(3) -> tick() }
#if FLUSH
	:: d_step {
		printf("%d  flush\n", instant);
#if HOLDER_SURVIVES
		flushed = (phase[db[PRIMARY].key] == HOLDING -> db[PRIMARY].key : 0);
#endif
		erase(PRIMARY); restarted() }
#endif
#if RESTART
	:: d_step { printf("%d  snapshot\n", instant); copy(SNAPSHOT, PRIMARY) }
	:: d_step { printf("%d  restart from the snapshot\n", instant); replacePrimary(SNAPSHOT); restarted() }
#endif
#if FAILOVER || SPLIT
	:: d_step { printf("%d  the replica catches up\n", instant); copy(REPLICA, PRIMARY) }
	/* The new primary gets a replica of its own, with the same data. */
	:: d_step {
		printf("%d  failover\n", instant);
#if SPLIT
		copy(OLD_PRIMARY, PRIMARY); db[OLD_PRIMARY].epoch = db[PRIMARY].epoch; split = true;
#endif
		replacePrimary(REPLICA) }
#endif
	od
}

init {
	atomic {
#if GRACE || PAUSE
		/* The first period is over. A flush leads back to a new server. */
		db[PRIMARY].epoch = 1 + PERIOD;
#endif
		for (i : 1 .. TOKENS) { run client(i) }
		i = 0;
		run environment()
	}
}
