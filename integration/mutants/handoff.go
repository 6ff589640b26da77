package mutants

// handoffMutants cover handoffs, yielding and handover by ticket.
var handoffMutants = []Mutant{
	{
		Name: "no pause for listeners that cannot be counted",
		File: "internal/coordinator/pollers.go",
		Old:  "reply.Listeners < 0 || ",
		New:  "",

		Package: coordinator, Run: "TestUnknownListenersDoNotStarve",
	},
	{
		Name: "yield outlasts the deadline",
		File: "internal/coordinator/wait.go",
		Old:  "ok && !head.notBefore.Before(d) {",
		New:  "ok && head.notBefore.Equal(d) {",

		Package: coordinator, Run: "TestAcquireSkipsYieldThatOutlastsDeadline",
	},
	{
		Name: "ticket can be redeemed twice",
		File: "lua/acquire.lua",
		Old:  "available = is_held_by(value, handover_token)",
		New:  "available = value",

		Package: clienttest,
		Run:     conformanceWithTimeouts + "Handover_transfers_a_lock_between_processes",
	},
	{
		Name: "expired ticket acquires a free lock",
		File: "lua/acquire.lua",
		Old:  "available = is_held_by(value, handover_token)",
		New:  "available = is_held_by(value, handover_token) or not value",

		Package: clienttest,
		Run:     conformanceWithTimeouts + "Handover_transfers_a_lock_between_processes",
	},
	{
		Name: "handoff leaves the previous grant valid",
		File: "internal/lease/handoff.go",
		Old:  "\tg.endLocked(ErrReleased)\n",
		New:  "",

		Package: coordinator, Run: "TestHandoffInvalidatesPreviousLock",
	},
	{
		Name: "handoff does not cancel the previous context",
		File: "internal/coordinator/handoff.go",
		Old:  "g.EndContext()",
		New:  "",

		Package: coordinator, Run: "TestAcquireServesLocalWaitersInOrder",
	},
	{
		Name: "handoff reuses the previous fence",
		File: "internal/lease/handoff.go",
		Old:  "next.Fence = s.nextFence\n",
		New:  "next.Fence = g.Fence\n",

		Package: coordinator, Run: "TestHandoffInvalidatesPreviousLock",
	},
	{
		Name: "leases without handoffs reserve the fences of an earlier streak",
		File: "internal/lease/handoff.go",
		Old:  "return int(min(max(l.streak.size, l.Terms.Handoffs), 2*l.streak.handoffs))",
		New:  "return int(l.streak.size)",

		Package: coordinator, Run: "TestClockFencesOfLongStreakAreNotReservedAgain",
	},
	{
		Name: "handoff near the deadline",
		File: "internal/lease/handoff.go",
		Old:  " && !now.Add(l.Terms.TTL/3).After(l.deadline)",
		New:  "",

		Package: coordinator, Run: "TestHandoffSkippedNearExpiry",
	},
	{
		Name: "handoff after the deadline",
		Edits: []Edit{
			{
				File: "internal/coordinator/handoff.go",
				Old:  " || g.Check() != nil {",
				New:  " {",
			},
			{
				File: "internal/lease/grant.go",
				Old:  "return g.ended == nil && time.Until(g.Lease.deadline) > g.Lease.Terms.TTL/4",
				New:  "return g.ended == nil",
			},
		},

		Package: coordinator, Run: "TestHandoffSkippedAfterSuspension",
	},
	{
		Name: "no yield after a handoff streak",
		File: "internal/coordinator/head.go",
		Old:  "headState{notBefore: time.Now().Add(pause), contention:",
		New:  "headState{contention:",

		Package: coordinator, Run: "TestYieldIgnoresOwnReleaseMessage",
	},
	{
		Name: "new callers do not yield",
		File: "internal/coordinator/head.go",
		Old: "if forget := c.queue.passOrKeep(key, head); forget != nil {\n" +
			"\t\ttime.AfterFunc(pause, forget)\n" +
			"\t}",
		New: "c.queue.pass(key, head)",

		Package: coordinator, Run: "TestYieldIgnoresOwnReleaseMessage",
	},
	{
		Name: "waiters woken by their own coordinator's releases",
		File: "internal/coordinator/subscribe.go",
		Old:  "if from != a.id {",
		New:  "if true {",

		Package: coordinator, Run: "TestYieldIgnoresOwnReleaseMessage",
	},
	{
		Name: "handoff streak ignores new remote waiters",
		File: "internal/lease/handoff.go",
		Old:  " || time.Since(s.checkedAt) >= contentionCheckInterval",
		New:  "",

		Package: coordinator, Run: "TestHandoffStreakAdmitsNewRemoteWaiter",
	},
}
