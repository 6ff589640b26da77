package mutants

const lingerFile = "internal/coordinator/linger.go"

// lingerMutants cover WithLinger.
var lingerMutants = []Mutant{
	{
		Name: "lingering lease taken although its timer runs on",
		Edits: []Edit{
			{lingerFile, " || !in.timer.Stop() {", " {"},
			{lingerFile, "g.Begin(req.Hold)\n\tin.finish()", "g.Begin(req.Hold)\n\tin.coordinator.schedule.Busy.Add(1)"},
		},

		Package: coordinator, Run: "TestLingerHandsOffToLaterCall",
	},
	{
		Name: "lingering lease taken after a suspension",
		File: lingerFile,
		Old:  "|| in.idle.Check() != nil ",
		New:  "",

		Package: coordinator, Run: "TestLingerNeverHandsOffExpiredLease",
	},
	{
		Name: "lingering lease leaves the context running",
		File: lingerFile,
		Old:  "g.EndContext()",
		New:  "",

		Package: coordinator, Run: "TestLingerReleasesInBackground",
	},
	{
		Name: "lingering lease taken with a used ticket",
		File: lingerFile,
		Old:  ` || req.From != ""`,
		New:  "",

		Package: coordinator, Run: "TestLingerDoesNotAdmitUsedTicket",
	},
	{
		Name: "lingering lease taken with other replicas",
		File: lingerFile,
		Old:  "in.coordinator != c || ",
		New:  "",

		Package: coordinator, Run: "TestLingerNeverDelaysOrRefusesLocalCall/replicas/Do",
	},
	{
		Name: "lingering lease overtaken by a local call",
		File: lingerFile,
		Old:  "g != nil || in.releaseNow(ctx) {",
		New:  "true {",

		Package: coordinator, Run: "TestLingerNeverDelaysOrRefusesLocalCall",
	},
	{
		Name: "lingering lease ignores an earlier waiter",
		File: lingerFile,
		Old:  "paused || c.hasWaiter(l.Key.Lock)",
		New:  "paused",

		Package: coordinator, Run: "TestLingerYieldsToEarlierWaiterWithOtherOptions",
	},
	{
		Name: "lingering leases are not limited",
		File: lingerFile,
		Old:  " && len(s.byKey) < maxLingering",
		New:  "",

		Package: coordinator, Run: "TestLingerIsBoundedForNewNames",
	},
	{
		Name: "lingering outlasts the streak",
		File: "internal/lease/handoff.go",
		Old:  "min(g.linger, left)",
		New:  "min(g.linger, time.Minute)",

		Package: coordinator, Run: "TestLingerIsBoundedForNewNames",
	},
	{
		Name: "lingering leaves no window for pollers",
		File: "internal/lease/handoff.go",
		Old:  " || l.streak.lingered",
		New:  "",

		Package: coordinator, Run: "TestLingerForWholeStreakLeavesWindowForPollers",
	},
	{
		Name: "lingering during a yield",
		File: lingerFile,
		Old:  "in.yieldEnd = end",
		New:  "_ = end",

		Package: coordinator, Run: "TestLingerTryCallsLeaveWindowForPollers",
	},
	{
		Name: "lingering lease taken back from a waiter",
		File: lingerFile,
		Old:  "|| in.expired.Load() ",
		New:  "",

		Package: coordinator, Run: "TestLingerDoesNotOvertakeWaiter",
	},
	{
		Name: "lingering lease reserves clock fences that it does not use",
		File: "internal/lease/handoff.go",
		Old:  "req.Fence != driver.FenceClock || s.handoffs >= s.size/2",
		New:  "true",

		Package: coordinator, Run: "TestLingerReservesFewClockFencesPerGrant",
	},
	{
		Name: "lingering after a rollback",
		File: "multi_acquire.go",
		Old:  "g.ForbidLinger()",
		New:  "_ = g",

		Package: coordinator, Run: "TestLingerIsSkippedForRollback",
	},
}
