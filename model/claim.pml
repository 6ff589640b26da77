/*
 * Claims under a token that the caller chooses and reuses. README.md explains how to run
 * the model and what it omits.
 *
 * A makes one call at a time, always with the same token. B stands for all other holders.
 * A command whose reply is used takes one step, because any delay only shortens the time
 * for which the claim is valid; lock.pml covers that. A command without a reply may run
 * at any later time, and repeatedly. A waits under a random token, by the rules of
 * queue.pml, so here that token simply appears in a free key.
 *
 * SHORT is the Locker's TTL. A LONG claim acquires for SHORT and is then extended, and
 * anything may happen between those two commands.
 */
#define SHORT 1
#define LONG 3

mtype = { NOBODY, CALLER, RANDOM, OTHER };
mtype key = NOBODY;
byte ends;            /* ticks until the key expires */
byte validA, validB;  /* ticks until each holder's latest deadline */
bool retired;         /* a release gave ErrUnknown, so A claims no more with this token */

/* Commands that got no reply. The first three hold the longest TTL that they ask for. */
byte lateClaim, lateTransfer, lateExtend;
bool lateDelete, lateRollback;

byte ttl;             /* scratch within a step */
bool ok;
int instant;          /* for traces only, else always 0 */
#ifdef TRACE
#define PASSES instant++
#else
#define PASSES instant = 0
#endif

#define max(a, b) (a > b -> a : b)
#define less(a) (a > 0 -> a - 1 : 0)

inline chooseTTL() {
	if
	:: ttl = SHORT
	:: ttl = LONG
	fi
}

/* The TTL of a command that can take a free key. */
inline firstTTL() {
#ifdef ACQUIRES_WHOLE_CLAIM
	chooseTTL()
#else
	ttl = SHORT
#endif
}

/* acquire.lua for the caller's token. from is the value that it may replace. */
inline acquire(from) {
	if
	:: key == CALLER ->
#if defined(SHORTENS)
		ends = ttl;
#elif !defined(OWN_NOT_RAISED)
		ends = max(ends, ttl);
#endif
		ok = true
	:: key != CALLER && key == from -> key = CALLER; ends = ttl; ok = true
	:: else -> ok = false
	fi
}

inline delete(token) {
	if
	:: key == token -> key = NOBODY; ends = 0
	:: else
	fi
}

inline useReply() {
	if
	:: ok -> validA = max(validA, ttl); printf("%d  A: holds the claim for %d ticks\n", instant, validA)
	:: else -> printf("%d  A: is refused\n", instant)
	fi
}

inline check() {
	ttl = 0; ok = false;
	assert(validA == 0 || validB == 0); /* valid holders never overlap */
	/* A key that A does not rely on is short, unless an extension, a transfer or a release is in doubt. */
	assert(key != CALLER || ends <= max(validA, SHORT) || lateExtend > 0 || lateTransfer > 0 || lateDelete)
}

active proctype system() {
	do
	:: atomic {
		if
		:: PASSES; ends = less(ends); validA = less(validA); validB = less(validB);
			key = (ends == 0 -> NOBODY : key)

		:: key == NOBODY -> key = OTHER; ends = LONG; validB = LONG; printf("%d  B: acquires\n", instant)
		:: validB > 0 -> validB = 0; delete(OTHER); printf("%d  B: releases\n", instant)

		/* Claim: directly, or by a transfer from the token that waited. */
		:: !retired -> firstTTL(); printf("%d  A: claims\n", instant); acquire(NOBODY); useReply()
		:: !retired -> firstTTL(); lateClaim = max(lateClaim, ttl);
			printf("%d  A: claims, and gets no reply\n", instant);
#ifdef BACKGROUND_DELETE
			lateDelete = true
#endif
		:: !retired -> firstTTL(); printf("%d  A: claims, and too few replicas reply\n", instant); acquire(NOBODY);
#ifdef DELETES_UNREPLICATED
			delete(CALLER)
#endif
		:: key == NOBODY -> key = RANDOM; ends = LONG; printf("%d  A: is granted the lock after a wait\n", instant)
		:: !retired -> chooseTTL(); printf("%d  A: transfers\n", instant); acquire(RANDOM); useReply()
		:: !retired -> chooseTTL(); lateTransfer = max(lateTransfer, ttl); lateRollback = true;
			printf("%d  A: transfers, and gets no reply\n", instant)

		/* ExtendClaim, or the second command of a long claim: an acquire that may replace nothing. */
		:: !retired -> chooseTTL(); printf("%d  A: extends\n", instant); acquire(CALLER); useReply()
		:: !retired -> chooseTTL(); lateExtend = max(lateExtend, ttl)

		/* ReleaseClaim. */
		:: validA = 0; delete(CALLER); printf("%d  A: releases\n", instant)
		:: validA = 0; lateDelete = true; printf("%d  A: releases, and gets no reply\n", instant);
#ifndef REUSES_AFTER_UNKNOWN
			retired = true
#endif
		:: validA = 0; lateDelete = true; delete(CALLER);
			printf("%d  A: releases, and only the second delete gets a reply\n", instant);
#ifndef HIDES_LATE_DELETE
			retired = true
#endif

		:: lateClaim > 0 -> chooseTTL(); ttl = (ttl > lateClaim -> lateClaim : ttl);
			acquire(NOBODY); printf("%d  a late claim runs\n", instant)
		:: lateTransfer > 0 -> chooseTTL(); ttl = (ttl > lateTransfer -> lateTransfer : ttl);
			acquire(RANDOM); printf("%d  a late transfer runs\n", instant)
		:: lateExtend > 0 -> chooseTTL(); ttl = (ttl > lateExtend -> lateExtend : ttl);
			acquire(CALLER); printf("%d  a late extension runs\n", instant)
		:: lateDelete -> delete(CALLER); printf("%d  a late delete runs\n", instant)
		:: lateRollback -> delete(RANDOM); printf("%d  the random token is rolled back\n", instant)
		fi;
		check()
	}
	od
}
