package mutants

const lingerFile = "internal/coordinator/linger.go"

// lingerMutants cover WithLinger.
var lingerMutants = []Mutant{
	{
		Name: "lingering lease taken although its timer runs on",
		File: lingerFile,
		Old:  "in.idle.Check() != nil || !in.timer.Stop() {",
		New:  "in.idle.Check() != nil {",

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
		Old:  "if in.coordinator == c {",
		New:  "if true {",

		Package: coordinator, Run: "TestLingerNeverDelaysOrRefusesLocalCall/replicas",
	},
	{
		Name: "lingering lease overtaken by a local call",
		File: lingerFile,
		Old:  "if !in.releaseNow(ctx) {",
		New:  "if in.expire(); false {",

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
		Old:  "min(g.LingerFor, s.end().Sub(now))",
		New:  "min(g.LingerFor, time.Minute)",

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
		Name: "lingering after a rollback",
		File: "multi.go",
		Old:  "g.LingerFor = 0",
		New:  "_ = g",

		Package: coordinator, Run: "TestLingerIsSkippedForRollback",
	},
}
