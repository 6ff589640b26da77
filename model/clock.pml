/*
 * Clock fences through losses of the counter. README.md explains how to run the model and
 * what it omits.
 *
 * The clock advances by one fence per tick. Every kind of lock gets its fences from
 * lua/lib/counter.lua, so a reservation stands for an acquire, a queued grant, a claim, a
 * writer or a renewal that prepares handoffs. Any reserved fence may be used at once.
 *
 * Instances:
 *   PERMITS  above 1 for a semaphore, whose fences end in the permit's index
 *   NODES    3 for Redlock; each node can lose its counter on its own
 *   EVEN     there are no bursts, and a counter may be lost at any age
 */
#ifndef PERMITS
#define PERMITS 1
#endif
#ifndef NODES
#define NODES 1
#endif
#ifndef END
#define END 60
#endif
#define LEAD 8

/* The workload earns a fence every PACE ticks, and can save up BURST of them. */
#ifdef EVEN
#define PACE 1
#define BURST PERMITS
#else
#define PACE 2
#ifdef LONG_BURST
#define BURST (LEAD + 2)
#else
#define BURST (LEAD / 2)
#endif
#endif

byte now = 1, credit;
byte counter[NODES];  /* 0 if missing */
byte young[NODES];    /* ticks until the counter is LEAD old */
byte highest;         /* of all fences so far */

byte n, count, index, absent, last;  /* scratch within a step */

#define max(a, b) (a > b -> a : b)

#ifdef NO_LEAD
#define START now
#else
#define START (now + LEAD)
#endif

/* reserve_fences on node n. */
inline reserve() {
	if
	:: counter[n] == 0 -> counter[n] = START - 1; young[n] = LEAD
#ifdef ALWAYS_LEADS
	:: else -> counter[n] = max(counter[n], START - 1)
#else
	:: else -> counter[n] = max(counter[n], now - 1)
#endif
	fi;
	if
	:: PERMITS == 1 -> counter[n] = counter[n] + count
	:: else -> counter[n] = counter[n] + (PERMITS + index - counter[n] % PERMITS - 1) % PERMITS + 1
	fi
}

/* A reservation on all nodes but the absent one, and Redlock's write-back. */
inline grant() {
	for (n : 0 .. NODES - 1) {
		if
		:: n != absent -> reserve(); last = max(last, counter[n])
		:: else
		fi
	}
	for (n : 0 .. NODES - 1) {
		counter[n] = (n == absent -> counter[n] : last)
	}
	printf("%d fences %d to %d are reserved\n", now, last - count + 1, last);
	assert(last - count + 1 > highest); /* fences rise */
	highest = last;
	credit = credit - count * PERMITS;
	n = 0; count = 0; index = 0; absent = 0; last = 0
}

active proctype world() {
end:
	do
	:: d_step {
		now < END;
		now++;
		credit = (now % PACE == 0 && credit < BURST -> credit + 1 : credit);
		for (n : 0 .. NODES - 1) {
			young[n] = max(young[n], 1) - 1
		}
		n = 0
	}
	:: atomic {
		credit >= PERMITS;
		count = 1;
		do
		:: PERMITS == 1 && count < credit -> count++
		:: index < PERMITS - 1 -> index++
		:: absent < NODES -> absent++
		:: NODES > 1 || absent == NODES -> break
		od;
		grant()
	}
	:: atomic {
		select (n : 0 .. NODES - 1);
		if
#if defined(EVEN) || defined(LOST_YOUNG)
		:: counter[n] != 0 ->
#else
		:: counter[n] != 0 && young[0] + young[NODES / 2] + young[NODES - 1] == 0 ->
#endif
			counter[n] = 0; young[n] = 0;
			printf("%d node %d loses its counter\n", now, n)
		:: else
		fi;
		n = 0
	}
	od
}
