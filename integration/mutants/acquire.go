package mutants

// acquireMutants cover acquisition, tokens and rollback.
var acquireMutants = []Mutant{
	{
		Name: "loss of another lock attributed to this one",
		File: "internal/errwrap/errwrap.go",
		Old:  "\treturn !reserved && errors.Is(e.err, target)\n",
		New:  "\treturn (reserved || !reserved) && errors.Is(e.err, target)\n",

		Package: coordinator, Run: "TestContextOfLostLockDoesNotMarkOtherLost",
	},
	{
		Name: "waiter receives another waiter's context error",
		File: "internal/coordinator/errors.go",
		Old:  "\tcase err == nil || !panicked && !errors.Is(err, ctx.Err()):\n",
		New:  "\tcase err == nil || !panicked:\n",

		Package: coordinator, Run: "TestAcquireHidesContextErrorOfOtherWaiter",
	},
	{
		Name: "Goexit in a hook not treated as in doubt",
		File: "internal/coordinator/attempt.go",
		Old:  "if !returned {",
		New:  "if false && !returned {",

		Package: clienttest, Run: "TestHookGoexitLeavesNoKeys",
	},
	{
		Name: "repeated acquire failures not logged",
		File: "internal/coordinator/wait.go",
		Old:  "\ta.logFailures()\n",
		New:  "",

		Package: clienttest, Run: "TestAcquireLogsFailuresOncePerMinute",
	},
	{
		Name: "token shared by two leases",
		File: "internal/coordinator/attempt.go",
		Old:  "\t\tr.Token = a.tokenFor(r.Key.Lock)\n",
		New:  "\t\tr.Token = a.id\n",

		Package: coordinator, Run: "TestReleaseDelayedDeleteKeepsNextLease",
	},
	{
		Name: "next queue head inherits a rolled-back token",
		File: "internal/coordinator/head.go",
		Old: "if !c.queue.pass(key, head) && head.attempt != nil {\n" +
			"\t\thead.attempt.close()\n" +
			"\t}",
		New: "if head.attempt != nil {\n" +
			"\t\thead.attempt.close()\n" +
			"\t}\n" +
			"\tc.queue.pass(key, head)",

		Package: coordinator, Run: "TestAcquireInheritsAttemptOfCancelledHead",
	},
	{
		Name: "waiter with different terms reuses a rolled-back token",
		File: "internal/coordinator/wait.go",
		Old:  "\t\tfresh := a.newAttempt(p)\n",
		New:  "\t\tfresh := a.newAttempt(p)\n\t\tfresh.request.Token = a.request.Token\n",

		Package: coordinator, Run: "TestAcquireDoesNotInheritIncompatibleAttempt",
	},
	{
		Name: "grant after cancellation reported as ErrHeld",
		File: "internal/coordinator/attempt.go",
		Old:  "a.inDoubt.Add()\n\t\ta.lastErr = nil",
		New:  "a.inDoubt.Add()",

		Package: coordinator, Run: "TestAcquireLateGrantIsNotErrHeld",
	},
	{
		Name: "grant after cancellation not rolled back",
		File: "internal/coordinator/attempt.go",
		Old:  "\t\ta.inDoubt.Add()\n\t\ta.lastErr = nil",
		New:  "\t\ta.lastErr = nil",

		Package: coordinator, Run: "TestAcquireRollsBackWhenReplyFollowsDeadline",
	},
	{
		Name: "nearly expired grant not rolled back",
		File: "internal/coordinator/attempt.go",
		Old:  "\t\ta.inDoubt.Add()\n\t\ta.lastUnknown = errLate\n",
		New:  "\t\ta.lastUnknown = errLate\n",

		Package: redlock, Run: "TestHeldNoQuorumAndLateAreThreeErrors",
	},
	{
		Name: "nearly expired grant returned",
		File: "internal/coordinator/attempt.go",
		Old:  "<= r.TTL/4 {",
		New:  "<= -r.TTL {",

		Package: coordinator, Run: "TestTryAcquireRenewsNearlyExpiredGrant",
	},
	{
		Name: "MaxWait cancels the first attempt",
		File: "internal/coordinator/request.go",
		Old:  "context.WithTimeout(p.Caller, transport.Timeout)",
		New:  "context.WithTimeout(waiting, transport.Timeout)",

		Package: clienttest, Run: "TestMaxWaitAllowsOneAttempt",
	},
	{
		Name: "WithKey accepts another lock's counter or queue",
		File: "internal/schema/keys.go",
		Old:  "key == fence || key == queue",
		New:  "key == fence && key == queue",

		Package: schema, Run: "TestReservedFindsDerivedKeys",
	},
}
