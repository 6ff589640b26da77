/*
 * WithMajority on three servers. README.md explains the assumptions and the
 * switches. Tokens and commands are as in durability.pml, but a client can
 * reach every primary.
 *
 * At any time, a server can become a primary, lose its link, follow another
 * primary or be flushed. A new primary has any token with any TTL, or none.
 * That covers every lag and snapshot, so replicas need no data.
 *
 * By default, all tokens use WithMajority. In these instances, token 1 does not:
 *
 *   FROM_REPLICAS  all tokens wait for both replicas
 *   FROM_GRACE     token 1 waits for none, and a replaced primary stops
 *
 * SHARED replaces the lock with a semaphore or a read-write lock: see sharedClient.
 */
#ifndef TOKENS
#define TOKENS 2
#endif
#ifndef TTL
#define TTL 2
#endif
#if ENDS_EARLY
#define PERIOD (TTL - 1)
#else
#define PERIOD TTL
#endif
#define NOBODY 3

#if FROM_REPLICAS || FROM_GRACE
#define usesMajority(t) ((t) != 1)
#else
#define usesMajority(t) true
#endif

#if FROM_REPLICAS && DROPS_REPLICAS_EARLY
#define waitsFor(t) ((t) == 1 -> 2 : 1)
#elif FROM_REPLICAS
#define waitsFor(t) 2
#else
#define waitsFor(t) (usesMajority(t) -> 1 : 0)
#endif

typedef Server {
	byte follows;  /* itself if it is a primary */
	byte key;      /* a token, or 0 */
	byte ttl;
	byte epoch;    /* 1 + its age, capped; 0 if missing or with another ID */
	byte majority; /* the same for the majority key */
	bool followed  /* has had a replica under this ID, which INFO may still list */
};
Server db[3];

#define WAITING 0
#define HOLDING 1
#define ENDED 2

byte phase[TOKENS + 1];
byte left[TOKENS + 1]; /* until the deadline */

/* Set and cleared within a step. */
byte node, other, i, j;
bool ok, inPeriod;

/* The time is counted only in traces, which keeps the search finite. */
int instant;

#define here db[node]
#define isPrimary(n) (db[n].follows == n)
#define replicas ((db[0].follows == node) + (db[1].follows == node) + (db[2].follows == node) - 1)

#if STARTS_ALONE
#define listsReplica true
#else
#define listsReplica here.followed
#endif

inline beginEpoch() {
	if
	:: here.epoch == 0 ->
		here.epoch = 1;
#if SHARES_EPOCH
		here.majority = 1;
#endif
		printf("%d      an epoch begins\n", instant)
	:: else
	fi
}

/* lib/epoch.lua */
inline readPeriod(t) {
	if
	:: usesMajority(t) ->
#if SHARES_EPOCH
		if :: listsReplica -> beginEpoch() :: else fi;
#elif !OWN_EPOCH
		beginEpoch();
#endif
		if
		:: here.majority == 0 && listsReplica ->
			here.majority = 1; printf("%d      the majority's period begins\n", instant)
		:: else
		fi;
		inPeriod = here.majority <= PERIOD
	:: else -> beginEpoch(); inPeriod = here.epoch <= PERIOD
	fi
}

inline renewScript(t) { if :: here.key == t -> here.ttl = TTL; ok = true :: else fi }

inline acquireScript(t) {
	readPeriod(t);
	if
	:: !inPeriod && (here.key == 0 || here.key == t) -> here.key = t; renewScript(t)
	:: else
	fi
}

#if OWN_EPOCH
#define age(t) (usesMajority(t) -> (here.majority > 0 -> here.majority - 1 : 0) : here.epoch - 1)
#else
#define age(t) (here.epoch - 1)
#endif

inline restoreScript(t) {
	readPeriod(t);
	if
	:: inPeriod && (here.key == 0 || age(t) + here.ttl < TTL) -> here.key = t
	:: else
	fi;
	renewScript(t)
}

/* WAIT, and the client's use of the reply */
inline confirm(t) {
	if
	:: ok && replicas >= waitsFor(t) ->
		printf("%d  token %d: holds the lock, valid for %d\n", instant, t, TTL);
		for (i : 1 .. TOKENS) {
			assert(i == t || phase[i] != HOLDING) /* valid holders never overlap */
		}
		phase[t] = HOLDING; left[t] = TTL
	:: else
	fi
}

/* A choice must stay outside d_step, which would always take the first option. */
#define pickPrimary if :: isPrimary(0) -> node = 0 :: isPrimary(1) -> node = 1 :: isPrimary(2) -> node = 2 fi
#define pickServer(v) if :: v = 0 :: v = 1 :: v = 2 fi
#define clear node = 0; other = 0; i = 0; j = 0; ok = false; inPeriod = false

#define command(guard, text, body) atomic { (guard) -> pickPrimary; d_step { \
	printf("%d  token %d, server %d: ", instant, self, node); printf(text); body; clear } }

proctype client(byte self) {
	do
	:: command(phase[self] == WAITING, "acquire\n", acquireScript(self); confirm(self))
	:: command(phase[self] == HOLDING, "renew\n", renewScript(self); confirm(self))
	:: command(phase[self] == HOLDING, "restore and renew\n", restoreScript(self); confirm(self))
	:: command(true, "acquire, reply unread\n", acquireScript(self))
	:: command(phase[self] != WAITING, "renew, reply unread\n", renewScript(self))
	:: command(phase[self] != WAITING, "restore and renew, reply unread\n", restoreScript(self))
	:: command(phase[self] == ENDED, "release\n",
		if :: here.key == self -> here.key = 0; here.ttl = 0 :: else fi)
	/* A release checks no period before it grants the lock, so the waiter must still acquire. */
	:: command(true, "is granted a free lock from the queue\n",
		if :: here.key == 0 -> here.key = self; here.ttl = TTL :: else fi)
	:: d_step { phase[self] != ENDED ->
		printf("%d  token %d: ends\n", instant, self); phase[self] = ENDED; left[self] = 0 }
	od
}

#if SHARED
/*
 * One holder among many, whose entry is never restored. The key is now the number
 * of that entry's permit, 1 or 2, or 0 if it has none. The others need no entries,
 * because there is always room for them. permits.pml and rwlock.pml show exclusion
 * if every grant sees all valid holders, so that is the invariant here.
 */
byte permit; /* the one that the holder was granted */

#if IGNORES_NUMBER
#define isOwn (here.key != 0)
#else
#define isOwn (here.key == permit)
#endif

inline addEntry(number) { if :: here.key == 0 -> here.key = number; here.ttl = TTL :: else fi }

inline renewEntry(found) { if :: found -> here.ttl = TTL; ok = true :: else fi }

inline acquireEntry(t, number) {
	readPeriod(t);
	if :: !inPeriod -> addEntry(number); renewEntry(true) :: else fi
}

inline confirmEntry(t) {
	confirm(t);
	if :: phase[t] == HOLDING && permit == 0 -> permit = here.key :: else fi
}

/* By any route: directly, from the queue, as a joining reader, with a claim or a ticket. */
inline admitAnother(holder) {
	readPeriod(holder);
	if
	:: !inPeriod && replicas >= waitsFor(holder) && phase[holder] == HOLDING ->
		assert(here.key == permit) /* a grant sees every valid holder, at its own permit */
	:: else
	fi
}

#define either(guard, text, body) \
	:: command(guard, text, other = 1; body) :: command(guard, text, other = 2; body)

proctype sharedClient(byte self) {
	do
	either(phase[self] == WAITING, "acquire\n", acquireEntry(self, other); confirmEntry(self))
	either(true, "acquire, reply unread\n", acquireEntry(self, other))
	either(true, "is granted a permit from the queue\n", addEntry(other))
	:: command(true, "another caller acquires\n", admitAnother(self))
	:: command(phase[self] == HOLDING, "renew\n", renewEntry(isOwn); confirm(self))
	:: command(phase[self] == HOLDING, "extend a claim\n",
		readPeriod(self); renewEntry(!inPeriod && here.key != 0); confirm(self))
	:: command(phase[self] != WAITING, "renew, reply unread\n", renewEntry(isOwn && here.key != 0))
	:: command(phase[self] == ENDED, "release\n", here.key = 0; here.ttl = 0)
	od
}
#endif

inline erase(n) { db[n].key = 0; db[n].ttl = 0; db[n].epoch = 0; db[n].majority = 0 }

/* Ends a server's role. Its replicas lose their link. */
inline detach(n) {
	for (j : 0 .. 2) {
		if :: j == n || db[j].follows == n -> db[j].follows = NOBODY :: else fi
	}
	erase(n); db[n].followed = false
}

inline tick() {
#ifdef TRACE
	instant++;
#else
	instant = 0; /* a replay needs the same statements as the search */
#endif
	printf("%d  tick\n", instant);
	for (i : 0 .. 2) {
		if :: db[i].ttl > 1 -> db[i].ttl-- :: else -> db[i].ttl = 0; db[i].key = 0 fi;
		if :: db[i].epoch > 0 && db[i].epoch <= PERIOD -> db[i].epoch++ :: else fi;
		if :: db[i].majority > 0 && db[i].majority <= PERIOD -> db[i].majority++ :: else fi
	}
	for (i : 1 .. TOKENS) {
		if :: left[i] > 0 -> left[i]-- :: else fi;
		if :: left[i] == 0 && phase[i] == HOLDING -> phase[i] = ENDED :: else fi
	}
}

proctype environment() {
	do
	:: d_step { tick(); clear }
	:: atomic { pickPrimary; d_step { printf("%d  server %d: flush\n", instant, node); erase(node); clear } }
	:: atomic { pickPrimary; d_step {
		printf("%d  server %d: a call for another name, without the option\n", instant, node);
		beginEpoch(); clear } }
	:: atomic { pickServer(node);
		d_step {
#if FROM_GRACE
			for (other : 0 .. 2) { detach(other) }
#endif
			detach(node); here.follows = node };
		select (other : 0 .. TOKENS); select (i : 1 .. TTL);
		d_step {
			here.key = other; here.ttl = (other != 0 -> i : 0);
			printf("%d  server %d: is promoted or restarts, with token %d\n", instant, node, here.key);
			clear } }
	:: atomic { pickServer(node); d_step {
		if
		:: !isPrimary(node) -> printf("%d  server %d: loses its link\n", instant, node); detach(node)
		:: else
		fi; clear } }
	:: atomic { pickPrimary; pickServer(other); d_step {
		if
		:: other != node ->
			printf("%d  server %d: follows server %d\n", instant, other, node);
			detach(other); db[other].follows = node; here.followed = true;
#if !FAILS_BACK
			/* The previous primary is never followed again under its ID, so it can confirm nothing. */
			for (i : 0 .. 2) { if :: i != node && db[i].followed -> detach(i) :: else fi }
#endif
		:: else
		fi; clear } }
	od
}

init {
	atomic {
		/* All follow server 0. Its first period is over, but nobody has used WithMajority. */
		db[0].epoch = 1 + PERIOD; db[0].followed = true;
#if SHARED
		run sharedClient(1);
#else
		for (i : 1 .. TOKENS) { run client(i) }
#endif
		i = 0;
		run environment()
	}
}
