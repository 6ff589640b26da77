package mutants

// multiMutants cover AcquireAll and DoAll.
var multiMutants = []Mutant{
	{
		Name: "later locks held while waiting for an earlier one",
		File: "multi_acquire.go",
		Old:  "m.rollBackFrom(ctx, i, false)",
		New:  "",

		Package: clienttest, Run: "TestAcquireAllWaitsWithoutLaterLocks",
	},
	{
		Name: "earlier locks held while waiting for a stuck name",
		File: "multi_acquire.go",
		Old:  "m.release(ctx, following, m.grants[:i])",
		New:  "",

		Package: simulation, Run: "TestStuckName", Says: ": idle: ",
	},
	{
		Name: "a call for several busy names starves",
		File: "multi_acquire.go",
		Old:  "max(m.patience, time.Since(began))\n\t}\n\tm.patience *= 2",
		New:  "m.patience + 0*time.Since(began)\n\t}",

		Package: clienttest, Run: "TestDoAllDoesNotStarve",
	},
	{
		Name: "group release through a sharding proxy reported as lost",
		File: "internal/redisstore/multi.go",
		Old:  "scattered := raw == ReplyRefused ||",
		New:  "scattered :=",

		Package: clienttest, Run: "TestDoAllThroughShardingProxy",
	},
	{
		Name: "group release reports a lost lock as released",
		File: "internal/redisstore/multi.go",
		Old:  " || transport.IsRefusal(raw)",
		New:  "",

		Package: clienttest, Run: "TestLocksReleaseReportsLossPerLock",
	},
	{
		Name: "group context survives the loss of one lock",
		File: "multi.go",
		Old:  "\t\t\tcancels[last](cause)\n",
		New:  "",

		Package: clienttest, Run: "TestLocksContextEndsOnFirstLoss",
	},
	{
		Name: "group release canceled by its own context",
		File: "budget.go",
		Old:  "slices.ContainsFunc(all, mayCancelCtx)",
		New:  "slices.ContainsFunc(all[:0], mayCancelCtx)",

		Package: clienttest, Run: "TestLocksReleaseWithOwnContext",
	},
	{
		Name: "group not rolled back after a hook panic",
		File: "internal/coordinator/multi.go",
		Old:  "if !replied[i] {",
		New:  "if false {",

		Package: clienttest, Run: "TestDoAllLeavesNoKeysAfterHookPanic",
	},
	{
		Name: "group rollback blocks other waiters",
		File: "multi_acquire.go",
		Old:  "m.locker.core.coordinator.Abandon(&m.reqs[i])",
		New:  "",

		Package: clienttest, Run: "TestAcquireAllRollbackDoesNotBlockWaiters",
	},
	{
		Name: "DoAll ignores an overrun after an unconfirmed early release",
		File: "multi.go",
		Old:  "lk.doResult(overran[i],",
		New:  "lk.doResult(false,",

		Package: clienttest, Run: "TestDoAllReportsLossAfterUnconfirmedEarlyRelease",
	},
}
