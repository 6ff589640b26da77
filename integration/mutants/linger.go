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
		Name: "lingering lease reserves clock fences that it does not use",
		File: "internal/lease/handoff.go",
		Old:  "req.Fence != driver.FenceClock || s.handoffs >= s.size/2",
		New:  "true",

		Package: coordinator, Run: "TestLingerReservesFewClockFencesPerGrant",
	},
}
