package mutants

// onceMutants cover Once and its done marks.
var onceMutants = []Mutant{
	{
		Name: "Once keeps waiting at a done mark",
		File: "internal/coordinator/outcome.go",
		Old:  "p.Once && errors.Is(err, driver.ErrDone)",
		New:  "false",

		Package: clienttest, Run: conformanceWithTimeouts + "Once_succeeds_once_and_notifies_all_waiters",
	},
	{
		Name: "Once succeeds without a confirmed mark",
		File: "internal/lease/grant.go",
		Old:  "g.doneFor > 0 && g.Lease.deletes.confirmed",
		New:  "g.doneFor > 0",

		Package: clienttest, Run: "TestOnceUnconfirmedMark",
	},
	{
		Name: "Once leaves its mark to the background",
		File: "internal/coordinator/release.go",
		Old:  "due.After(end)",
		New:  "false && due.After(end)",

		Package: coordinator, Run: "TestOnceMarksThroughRestart",
	},
	{
		Name: "local waiters of Once not dismissed by a done mark",
		File: "internal/coordinator/head.go",
		Old:  "return !w.onceSince.IsZero() && !w.onceSince.After(marked)",
		New:  "return false",

		Package: clienttest, Run: "TestOnceWakesAllWaiters",
	},
}
