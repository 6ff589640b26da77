package mutants

// handoffMutants cover handoffs and handover by ticket.
var handoffMutants = []Mutant{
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
}
