/*
 * When the pause begins, if an empty server replaces another. README.md explains the
 * assumptions and the switches.
 *
 * In a restart, the old server stops before the new one starts. In a rollout, the new one
 * starts first, and later the address moves and the old one stops. Both can repeat without
 * limit, and a new process can replace a client at any time.
 *
 * A command takes one step, as in durability.pml, which covers the queue and snapshots.
 */
#ifndef TTL
#define TTL 2           /* also the length of the pause */
#endif
#define DELAY 3         /* the longest rollout that is covered */
#define YOUNG (DELAY + TTL) /* a server reports itself until it is this old */
#define LONG (YOUNG + 1)    /* ages stop here */
#define CLIENTS 2

/* The server at the address. */
byte key;               /* 1 + the client that has it, or 0 */
byte ttl;
byte uptime = LONG;

/* The next server of a rollout. */
bool starting;
byte nextUptime;

typedef Client {
	byte left;             /* until the deadline; 0 unless it holds the lock */
	byte age = LONG;
	byte sinceReply = LONG;
	bool noted;            /* it has had a report of the server's run ID */
	byte pause;            /* what is left of it; at 0, a noted run ID is cleared */

	/* History, for the assumptions. */
	byte idle = LONG;      /* since any reply to an acquire */
	bool missed;           /* the pause does not cover it in the last rollout */
	bool onOld             /* it can renew once more on the old server */
};
Client clients[CLIENTS];

/* History, for the assumptions and assertions. */
bool rolledOut;         /* the server came by a rollout */
byte oldLeases;         /* until the leases from before that rollout have ended */

/* Set and cleared within a step. */
byte reported;          /* the uptime, as the client computes it from a report */
byte i;

/* The time is counted only in traces, which keeps the search finite. */
int instant;

#define me clients[self]
#define grow(n) if :: n < LONG -> n++ :: else fi
#define shrink(n) if :: n > 0 -> n-- :: else fi

#if EXEMPTS_NEW
#define exempt (me.age <= uptime)
#else
#define exempt false
#endif
#define reports (uptime < YOUNG && !(me.noted && me.pause == 0) && !exempt)

#if FROM_START
#define outlived false
#elif ALWAYS_FROM_CONTACT
#define outlived (me.age > reported)
#else
#define outlived (me.age > reported && me.sinceReply < reported)
#endif

inline readReport() {
	if
	:: me.noted
	:: !me.noted && outlived ->
		printf("%d  client %d: pauses from this first contact\n", instant, self);
		assert(rolledOut); /* after a restart, the pause counts from the server's start */
		me.pause = TTL
	:: else ->
		printf("%d  client %d: pauses from the start, %d ago\n", instant, self, reported);
		me.pause = (reported < TTL -> TTL - reported : 0)
	fi;
	me.noted = true;
#if !IGNORES_REPORTS
	me.sinceReply = 0
#endif
}

inline grant() {
	printf("%d  client %d: holds the lock\n", instant, self);
	for (i : 0 .. CLIENTS - 1) {
		assert(clients[i].left == 0) /* valid holders never overlap */
	}
	key = 1 + self; ttl = TTL; me.left = TTL
}

inline acquire(wanted) {
	if
	:: reports -> readReport()
	:: else ->
		me.sinceReply = 0;
		if
		:: wanted && key == 0 -> grant()
		:: else -> printf("%d  client %d: gets a reply\n", instant, self)
		fi
	fi;
	me.idle = 0; reported = 0; i = 0
}

/* Rounding, or a delayed reply, can make the start seem a tick later than it was. */
inline readUptime() {
#if EARLIEST_START
	if :: reported = uptime :: reported = uptime + 1 fi
#else
	if :: reported = uptime :: uptime > 0 -> reported = uptime - 1 fi
#endif
}

proctype client(byte self) {
	do
	:: atomic { !me.missed && me.left == 0 -> readUptime(); d_step { acquire(true) } }
	/* It acquires another name. */
	:: atomic { !me.missed -> readUptime(); d_step { acquire(false) } }
	:: d_step { me.left > 0 && key == 1 + self ->
		printf("%d  client %d: renews\n", instant, self); ttl = TTL; me.left = TTL }
	:: d_step { me.left > 0 && me.onOld ->
		printf("%d  client %d: renews on the old server\n", instant, self); me.left = TTL; me.onOld = false }
	:: d_step { me.left > 0 ->
		printf("%d  client %d: releases\n", instant, self);
		me.left = 0;
		if :: key == 1 + self -> key = 0; ttl = 0 :: else fi }
	:: d_step { me.left == 0 ->
		printf("%d  client %d: is replaced by a new process\n", instant, self);
		me.age = 0; me.sinceReply = LONG; me.idle = LONG; me.noted = false; me.pause = 0;
#if !NEW_RIVAL
		me.missed = (oldLeases > 0)
#endif
	}
	od
}

inline tick() {
#ifdef TRACE
	instant++;
#else
	instant = 0; /* a replay needs the same statements as the search */
#endif
	printf("%d  tick\n", instant);
	grow(uptime); shrink(ttl); shrink(oldLeases);
	if :: ttl == 0 -> key = 0 :: else fi;
	if :: starting -> grow(nextUptime) :: else fi;
	for (i : 0 .. CLIENTS - 1) {
		grow(clients[i].age); grow(clients[i].sinceReply); grow(clients[i].idle);
		shrink(clients[i].left); shrink(clients[i].pause);
		if :: oldLeases == 0 -> clients[i].missed = false; clients[i].onOld = false :: else fi
	}
	i = 0
}

/* The address leads to an empty server, with a new run ID. */
inline replaceServer(itsUptime) {
	key = 0; ttl = 0; uptime = itsUptime;
	for (i : 0 .. CLIENTS - 1) {
		clients[i].noted = false; clients[i].pause = 0; clients[i].missed = false
	}
	i = 0
}

/* The clients that a rollout misses acquire nothing while a lease of the old server can last. */
#if NEW_RIVAL
#define isNew(c) false
#else
#define isNew(c) (clients[c].age <= uptime)
#endif
#if IDLE_RIVAL
#define isIdle(c) false
#elif EARLY_REPLY
#define isIdle(c) (clients[c].idle >= uptime)
#else
#define isIdle(c) (clients[c].idle + 1 >= uptime) /* no reply since the latest possible start */
#endif

inline moveAddress() {
	printf("%d  the address moves, and the old server stops\n", instant);
#if OLD_SERVES_ON
	if :: key > 0 -> clients[key - 1].onOld = true :: else fi;
#endif
	replaceServer(nextUptime);
	starting = false; nextUptime = 0; rolledOut = true; oldLeases = TTL;
	for (i : 0 .. CLIENTS - 1) { clients[i].missed = (isNew(i) || isIdle(i)) }
	i = 0
}

#if LONG_ROLLOUT
#define inTime true
#else
#define inTime (nextUptime <= DELAY)
#endif

proctype environment() {
	do
	:: d_step { tick() }
	:: d_step { printf("%d  the server restarts\n", instant); replaceServer(0); rolledOut = false; oldLeases = 0 }
#if ROLLOUTS
	:: d_step { !starting -> printf("%d  the next server starts\n", instant); starting = true }
	:: d_step { starting && inTime -> moveAddress() }
	:: d_step { starting -> printf("%d  the rollout is cancelled\n", instant); starting = false; nextUptime = 0 }
#endif
	od
}

init {
	atomic {
		for (i : 0 .. CLIENTS - 1) { run client(i) }
		i = 0;
		run environment()
	}
}
