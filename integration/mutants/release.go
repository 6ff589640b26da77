package mutants

// releaseMutants cover release, cleanup and loss reporting.
var releaseMutants = []Mutant{
	{
		Name: "release deletes without checking the token",
		File: "lua/lib/releasable.lua",
		Old:  "is_held_by(value, token) or has_mark(value, token, MARK_BROKEN)",
		New:  "true",

		Package: coordinator, Run: "TestReleaseDelayedDeleteKeepsNextLease",
	},
	{
		Name: "release canceled by a context linked to the lock's",
		File: "budget.go",
		Old:  "if time.Since(began) < selfCancelWindow {",
		New:  "if time.Since(began) < 0 {",

		Package: coordinator, Run: "TestReleaseWithLinkedContext",
	},
	{
		Name: "overrun unreported when the key is found gone after the deadline",
		File: "internal/lease/release.go",
		Old:  "l.deletes.done && !l.deletes.late",
		New:  "l.deletes.done",

		Package: coordinator, Run: "TestDoReportsLossAfterUnconfirmedEarlyRelease",
	},
	{
		Name: "missed MinHold not logged",
		File: "internal/coordinator/release.go",
		Old:  "LatestExpiry()) {\n\t\t\t\tlogMinHoldMissed(g)",
		New:  "LatestExpiry()) {\n\t\t\t\t_ = logMinHoldMissed",

		Package: coordinator, Run: "TestMinHoldLogsLateRelease",
	},
	{
		Name: "log handler blocks cleanups",
		File: "internal/coordinator/release.go",
		Old:  `go observe.Warn(g.Logger, "lock: lost"`,
		New:  `observe.Warn(g.Logger, "lock: lost"`,

		Package: clienttest, Run: "TestCleanupContinuesWhileLogHandlerBlocks",
	},
	{
		Name: "release ignores suspension",
		File: "internal/lease/grant.go",
		Old:  "\tg.Lease.checkLocked(suspended)\n\tif first = g.ended == nil; first {",
		New: "\t_ = suspended\n" +
			"\tg.Lease.checkMonotonicLocked()\n" +
			"\tif first = g.ended == nil; first {",

		Package: coordinator, Run: "TestLossReportedConsistentlyInAnyCallOrder",
	},
	{
		Name: "Do hides a loss behind the callback's error",
		File: "errors.go",
		Old:  "\treturn cause == error((*endCause)(lk.grant)) && errors.Is(err, cause) && errors.Is(err, ErrLost)\n",
		New:  "\treturn errors.Is(err, cause)\n",

		Package: coordinator, Run: "TestDoReportsLossAfterContextEnded",
	},
	{
		Name: "Do ignores an overrun after an unconfirmed early release",
		File: "lock.go",
		Old:  "\tcase overran:\n\t\treleaseErr =",
		New:  "\tcase overran && releaseErr == ErrLost:\n\t\treleaseErr =",

		Package: coordinator, Run: "TestDoReportsLossAfterContextEnded",
	},
	{
		Name: "release canceled by the lock's own context",
		File: "budget.go",
		Old:  "case ctx.Done() != nil && slices.ContainsFunc(all, mayCancelCtx):",
		New:  "case ctx.Done() != nil && slices.ContainsFunc(all, mayCancelCtx) && detached:",

		Package: coordinator, Run: "TestReleaseWithLockContext",
	},
	{
		Name: "refused delete treated as in doubt",
		File: "internal/lease/release.go",
		Old:  "\tcase errors.Is(err, driver.ErrUnknown):\n\t\tl.deletes.inDoubt = true\n",
		New:  "\tdefault:\n\t\tl.deletes.inDoubt = true\n",

		Package: coordinator, Run: "TestReleaseReportsLossAfterRefusedAttempt",
	},
	{
		Name: "result of a background delete discarded",
		File: "internal/lease/release.go",
		Old:  "l.deletes.done, l.deletes.confirmed = true, err == nil",
		New:  "l.deletes.confirmed = err == nil",

		Package: coordinator, Run: "TestReleaseReportsLossAfterRefusedAttempt",
	},
	{
		Name: "loss detected by a release not recorded",
		File: "internal/lease/release.go",
		Old:  "\t\tg.ended, l.ended = errGone, errGone\n",
		New:  "",

		Package: coordinator, Run: "TestLossReportedConsistentlyInAnyCallOrder",
	},
	{
		Name: "release timeout reported as the caller's context error",
		File: "lock.go",
		Old:  "result = errwrap.WithContext(ctx, errwrap.Background(result))",
		New:  "result = errwrap.WithContext(ctx, result)",

		Package: coordinator, Run: "TestReleaseTimeoutIsNotContextError",
	},
	{
		Name: "release published on a key that a hook has rewritten",
		File: "lua/lib/publish.lua",
		Old:  "local receivers = publish(channel,",
		New:  "local receivers = publish(KEYS[1],",

		Package: clienttest, Run: "TestReleaseWakesUnqueuedWaitersWithPrefixHook",
	},
	{
		Name: "log handler blocks a release whose publish is denied",
		File: "internal/coordinator/subscribe.go",
		Old:  "go observe.Warn(",
		New:  "observe.Warn(",

		Package: clienttest, Run: "TestLogHandlerMayLockBlockOrPanicOnPubSubDenial",
	},
	{
		Name: "suspension after an early release unreported",
		File: "internal/lease/release.go",
		Old:  "return time.Until(g.deadline) <= SuspendedAtMost()-l.suspended\n",
		New:  "return time.Until(g.deadline) <= 0\n",

		Package: lease, Run: "TestDoReportsSuspensionAfterEarlyRelease",
	},
	{
		Name: "suspension detected during a release unreported",
		File: "internal/lease/release.go",
		Old:  "if expired && g.ended == ErrReleased && suspended",
		New:  "if false && suspended",

		Package: lease, Run: "TestReleaseReportsSuspensionDetectedInFlight",
	},
	{
		Name: "a failed cleanup blocks the others",
		File: "internal/sched/sweeper.go",
		Old:  "time.AfterFunc(time.Until(end), func() { s.next(j.Server) })",
		New:  "_ = end",

		Package: sched, Run: "TestSweeperRetriesAfterPanicOrGoexit",
	},
}
