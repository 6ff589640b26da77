/*
 * A read-write lock. README.md explains how to run the model and what it omits.
 *
 * Each holder's lease follows the rules of lock.pml, and each grant those of queue.pml. So
 * a command and its reply take one step here, and the model covers who is admitted when.
 * Callers 0 and 1 read. Caller 1 may also wait behind caller 0 in the same process, without
 * a queue entry. Callers 2 and 3 write. Any caller may go silent for good.
 */
#define N 4
#define READERS 2
#define NONE 255
#define MAX_SILENCE 1
#define ttl(i) (i == 0 -> 3 : (i == 1 -> 1 : 2))
#define reads(i) (i < READERS)
#define max(a, b) (a > b -> a : b)
#define less(a) (a > 0 -> a - 1 : 0)

/* The server. */
bool stored[N];   /* the hash has the caller's field, which may have expired */
bool writes[N];   /* that field's mode */
byte ends[N];     /* ticks until it expires */
byte queue[N], waiting;
byte silence;     /* ticks since the front of the queue last checked or changed */

/* The callers. */
byte valid[N];    /* ticks until the deadline */
bool queued[N], silent[N];
bool follows;     /* caller 1 waits behind caller 0 */
bool mayJoin;     /* caller 0 has been admitted since, or a delayed join is on its way */

/* Only for the invariants. */
byte promised[N]; /* ticks until the lease ends by the caller's own commands */
byte overtaken;   /* readers that passed the writer at the front while it waited there */
byte silentFor;   /* ticks for which a silent caller has been at the front */

byte me, i, other; /* scratch within a step */
bool served;
int instant;       /* for traces only, else always 0 */
#ifdef TRACE
#define PASSES instant++
#else
#define PASSES instant = 0
#endif

#define live(h) (stored[h] && ends[h] > 0)
#define blocks(h, c) (live(h) && (writes[h] || !reads(c)))
#define blocked(c) (blocks(0, c) || blocks(1, c) || blocks(2, c) || blocks(3, c))
#define conflicts(c) (other != NONE && (writes[other] || !reads(c)))
#define idle(c) (!queued[c] && valid[c] == 0 && !(c == 1 && follows))

inline remove(h) { stored[h] = false; writes[h] = false; ends[h] = 0 }

/* any_holder: samples fields and deletes the expired ones, until one is live. */
inline sample() {
	do
	:: if
		:: stored[0] -> other = 0
		:: stored[1] -> other = 1
		:: stored[2] -> other = 2
		:: stored[3] -> other = 3
		:: else -> other = NONE
		fi;
		if
		:: other == NONE || ends[other] > 0 -> break
		:: else -> remove(other)
#ifdef SAMPLES_ONCE
			; other = NONE; break
#endif
		fi
	od
}

inline extend(c) {
	ends[c] = max(ends[c], ttl(c)); promised[c] = ends[c]; valid[c] = ttl(c);
#if defined(RENEWS_ALL) || defined(ONE_TTL)
	for (i : 0 .. N - 1) {
#ifdef RENEWS_ALL
		ends[i] = (stored[i] -> max(ends[i], ttl(c)) : 0)
#else
		ends[i] = (stored[i] && ends[i] > ttl(c) -> ttl(c) : ends[i])
#endif
	}
#endif
}

inline admit(c) {
	printf("%d  caller %d is admitted\n", instant, c);
	stored[c] = true; writes[c] = !reads(c); extend(c);
	if
	:: c == 0 && follows -> follows = false; mayJoin = true
	:: else
	fi
}

inline dequeue(at) {
	queued[queue[at]] = false;
	if
	:: at == 0 -> silence = 0; silentFor = 0; overtaken = 0
	:: else
	fi;
	waiting--;
	for (i : at .. waiting - 1) { queue[i] = queue[i + 1] }
	queue[waiting] = 0
}

/* serve_queue: grants the lock from the front, until a waiter conflicts with a holder. */
inline serve() {
	served = true;
#ifndef IGNORES_SILENCE
	do
	:: waiting > 0 && silence > MAX_SILENCE -> printf("%d  the queue is reset\n", instant);
		do
		:: waiting > 0 -> dequeue(0)
		:: else -> break
		od
	:: else -> break
	od;
#endif
	do
	:: sample();
		if
		:: waiting == 0 || conflicts(queue[0]) -> break
		:: else -> admit(queue[0]); dequeue(0)
#ifdef GRANTS_ONE
			; sample(); break
#endif
		fi
	od
}

/* acquire.lua and enter.lua, for a caller without an entry. */
inline acquire(joins) {
	serve();
	if
#if defined(PASSES_QUEUE)
	:: !conflicts(me) ->
#elif defined(JOINS_WRITER)
	:: (!conflicts(me) && waiting == 0) || (joins && other != NONE) ->
#else
	:: !conflicts(me) && (waiting == 0 || (joins && other != NONE)) ->
#endif
		overtaken = (waiting > 0 -> overtaken + 1 : 0); admit(me)
	:: else ->
		if
		:: queue[waiting] = me; waiting++; queued[me] = true; printf("%d  caller %d queues\n", instant, me)
		:: skip /* a Try call */
		fi
	fi
}

#define overlaps(w, c) (writes[w] && valid[w] > 0 && c != w && valid[c] > 0)
#define alone(w) !(overlaps(w, 0) || overlaps(w, 1) || overlaps(w, 2) || overlaps(w, 3))

inline check() {
	for (i : 0 .. N - 1) {
		assert(alone(i)); /* a valid writer overlaps no valid holder */
		assert(valid[i] <= ends[i]); /* no lease ends before its holder's deadline */
		assert(ends[i] <= promised[i]) /* only its own holder prolongs a lease */
	}
	assert(!served || waiting == 0 || blocked(queue[0])); /* a script leaves no waiter that could run */
	assert(!served || silentFor <= MAX_SILENCE); /* a silent waiter does not stay at the front */
	assert(overtaken <= 1); /* only readers that were already waiting pass the first writer */
	me = 0; i = 0; other = 0; served = false
}

active proctype system() {
	do
	:: atomic {
		if
		:: PASSES;
			for (i : 0 .. N - 1) { ends[i] = less(ends[i]); valid[i] = less(valid[i]); promised[i] = less(promised[i]) }
			silence = (waiting > 0 && silence <= MAX_SILENCE -> silence + 1 : silence);
			silentFor = (waiting > 0 && silent[queue[0]] && silentFor <= MAX_SILENCE -> silentFor + 1 : silentFor)
		:: select (me : 0 .. N - 1);
			if
			:: silent[me]
			:: !silent[me] ->
				if
				:: me == 0 || me == 2 -> silent[me] = true; printf("%d  caller %d goes silent\n", instant, me)
				:: idle(me) -> remove(me); acquire(false)
				:: valid[me] > 0 -> extend(me); printf("%d  caller %d renews\n", instant, me)
				:: valid[me] > 0 -> printf("%d  caller %d releases\n", instant, me); valid[me] = 0; remove(me); serve()
#ifdef CHANGES_SIDE
				:: valid[me] > 0 -> writes[me] = true; printf("%d  caller %d resumes as a writer\n", instant, me)
#endif

				:: queued[me] -> printf("%d  caller %d checks\n", instant, me);
#ifndef ANY_CHECK_COUNTS
					silence = (queue[0] == me -> 0 : silence);
#else
					silence = 0;
#endif
					serve()
				:: queued[me] -> printf("%d  caller %d gives up\n", instant, me);
					do
					:: queue[other] != me -> other++
					:: else -> break
					od;
					dequeue(other);
#ifdef LEAVES_QUIETLY
					served = true
#else
					serve()
#endif

				:: me == 1 && idle(me) && queued[0] -> follows = true; printf("%d  caller 1 waits behind 0\n", instant)
				:: me == 1 && follows && !queued[0] -> follows = false
				:: me == 1 && idle(me) && mayJoin -> printf("%d  caller 1 joins\n", instant);
#ifndef JOINS_AGAIN
					mayJoin = false;
#endif
					remove(me); acquire(true)
				:: skip
				fi
			fi
		fi;
		check()
	}
	od
}
