package mutants

// outageMutants cover the cost of recovery, time bounds and connection setup.
var outageMutants = []Mutant{
	{
		Name: "error reply taken for a dead connection",
		File: "internal/transport/result.go",
		Old:  `unanswered := reply == "" && (`,
		New:  "unanswered := (",

		Package: clienttest, Run: "TestRetryAfterReplyOrDeadlineDoesNotProbe",
	},
	{
		Name: "caller's deadline taken for a dead connection",
		File: "internal/transport/result.go",
		Old:  "unanswered: b.overdue(b.start), abandoned: m}",
		New:  "unanswered: true, abandoned: m}",

		Package: clienttest, Run: "TestRetryAfterReplyOrDeadlineDoesNotProbe",
	},
	{
		Name: "pool probed for every retry",
		File: "internal/transport/probe.go",
		Old:  "!r.open && time.Since(r.began) >= sched.Timeout && ",
		New:  "",

		Package: clienttest, Run: "TestOutageCostsLikePlainLoop",
	},
	{
		Name: "rollback ignores a late reply",
		File: "internal/coordinator/rollback.go",
		Old:  "if settled || ",
		New:  "if settled && false || ",

		Package: clienttest, Run: "TestOutageCostsLikePlainLoop",
	},
	{
		Name: "failing server gets cleanups without a pause",
		File: "internal/sched/sweeper.go",
		Old:  "if progress == Failed {",
		New:  "if false {",

		Package: sched, Run: "TestSweeperLimitsRateOfFailures",
	},
	{
		Name: "shards share their cleanup slots",
		File: "internal/redisstore/store.go",
		Old:  "return s.client.Primary(key).Addr()",
		New:  `return ""`,

		Package: clienttest, Run: "TestCleanupOnHealthyShardIgnoresFrozenOne",
	},
	{
		Name: "shards share their queue",
		File: "internal/transport/cluster.go",
		Old:  "b.Node(withoutIO, key)",
		New:  "b.Node(withoutIO, \"\")",

		Package: clienttest, Run: "TestOutageOfShardCostsLikePlainLoop",
	},
	{
		Name: "release waits for a slow handshake",
		File: "internal/redisstore/release.go",
		Old:  "cmp.Or(r.Limit, sched.Timeout)",
		New:  "cmp.Or(r.Limit, 0*sched.Timeout)",

		Package: clienttest, Run: "TestReleaseDoesNotWaitForSlowHandshake",
	},
	{
		Name: "calls wait for a silent server's handshake",
		File: "internal/transport/primary.go",
		Old:  "\t\ts.setup = 0 //",
		New:  "\t\t//",

		Package: transport, Run: "TestProcessDoesNotWaitForHandshakeOfSilentServer",
	},
	{
		Name: "handshake counts against the first command",
		File: "internal/transport/wait.go",
		Old:  "patient: limit == 0",
		New:  "patient: false",

		Package: clienttest, Run: "TestFirstCallWaitsForSlowHandshake",
	},
	{
		Name: "handshake ends with its caller",
		File: "internal/transport/route.go",
		Old:  "return context.WithCancel(context.WithoutCancel(ctx))",
		New:  "return context.WithCancel(ctx)",

		Package: clienttest, Run: "TestHandshakeOutlivesCallWithMaxWait",
	},
	{
		Name: "no resend after READONLY",
		File: "internal/transport/resend.go",
		Old:  "r.left < 0 {",
		New:  "true {",

		Package: clienttest, Run: "TestRenewLeavesFormerPrimaryAtOnce",
	},
	{
		Name: "endless resends after READONLY",
		File: "internal/transport/resend.go",
		Old:  "c.primary.readOnly = time.Now()",
		New:  "",

		Package: clienttest, Run: "TestResendsToReplicaAreBounded",
	},
	{
		Name: "silent renewal keeps the slot map",
		File: "internal/transport/pipeline.go",
		Old:  "time.AfterFunc(sched.Timeout, c.reloadSlots)",
		New:  "time.AfterFunc(time.Hour+sched.Timeout, c.reloadSlots)",

		Package: transport, Run: "TestPipelineRefreshesTopologyWhileWaiting",
	},
	{
		Name: "a subscriber connection per Locker",
		File: "internal/pubsub/shared.go",
		Old:  "return hubs.Get(c, create)",
		New:  "return create()",

		Package: clienttest, Run: "TestLockerPerCallSharesConnections",
	},
	{
		Name: "new Redlock gives up during the handshake",
		File: "redlock/acquire.go",
		Old:  "const setupTimeouts = 7",
		New:  "const setupTimeouts = 0",

		Package: clienttest, Run: "TestRedlockFirstCallWaitsForSlowHandshake",
	},
	{
		Name: "release fails in a queue that moves",
		File: "internal/transport/primary.go",
		Old:  "s.replied = p.replied",
		New:  "",

		Package: clienttest, Run: "TestReleaseWaitsItsTurnOnHealthyServer",
	},
	{
		Name: "dead connections keep a full pool",
		File: "internal/transport/route.go",
		Old:  "!pool.isFull() ||",
		New:  "true ||",

		Package: bounds, Run: "TestBounds/server-half-open/100/TryDo/per-call/default",
	},
	{
		Name: "a hung probe holds up all retries",
		File: "internal/transport/probe.go",
		Old:  "if p.isBusy() {",
		New:  "if false {",

		Package: clienttest, Run: "TestWaiterLeavesConnectionOpenedDuringOutage",
	},
	{
		Name: "renewals of all shards share a pipeline",
		File: "internal/redisstore/renew.go",
		Old:  "s.client.Node(ctx, r.Key.Lock)",
		New:  "nil",

		Package: clienttest, Run: "TestRenewOnHealthyShardWithKeyHook",
	},
	{
		Name: "every retry waits for the shared probe",
		File: "internal/transport/route.go",
		Old:  "c[uint(unanswered)%uint(len(c))]",
		New:  "c[min(unanswered, len(c)-1)]",

		Package: clienttest, Run: "TestRetryDoesNotDependOnProbeOfAnotherKey",
	},
	{
		Name: "handshakes of a prefilled pool are cut off",
		File: "internal/transport/options.go",
		Old:  "o.MinIdleConns > 0",
		New:  "false",

		Package: clienttest, Run: "TestFirstCallWaitsForHandshakeInFullPool",
	},
	{
		Name: "release is resent beyond its limit",
		File: "internal/transport/resend.go",
		Old:  "< cmp.Or(limit, noLimit)",
		New:  "< noLimit",

		Package: clienttest, Run: "TestReleaseOnReplicaEndsInTime",
	},
	{
		Name: "no resend after a broken handshake",
		File: "internal/transport/resend.go",
		Old:  "f.brokeUnused",
		New:  "false",

		Package: clienttest, Run: "TestBrokenHandshakesCostNoBackoff",
	},
	{
		Name: "refused probe restarts the limit",
		File: "internal/transport/probe.go",
		Old:  "true, !isClosed(r.found)",
		New:  "true, false",

		Package: clienttest, Run: "TestRefusedProbeCountsAgainstTimeLimit",
	},
	{
		Name: "refused probe leaves no time for a handshake",
		File: "internal/transport/wait.go",
		Old:  "b.refund > 0 &&",
		New:  "false &&",

		Package: clienttest, Run: "TestRefusedProbeLeavesTimeForServerThatReturns",
	},
	{
		Name: "command runs inline after a refused probe",
		File: "internal/transport/route.go",
		Old:  "b.partlySpent, ",
		New:  "",

		Package: transport, Run: "TestRefusedProbeRightAfterReply",
	},
	{
		Name: "slot map is loaded after a broken connection",
		File: "internal/transport/resend.go",
		Old:  " && !p.statsMayBlock()",
		New:  "",

		Package: transport, Run: "TestDeadlineHoldsWhileClusterHasNoSlotMap",
	},
	{
		Name: "slot map is loaded before a probe",
		File: "internal/transport/probe.go",
		Old:  "!main.primary.statsMayBlock() && ",
		New:  "",

		Package: transport, Run: "TestDeadlineHoldsWhileClusterHasNoSlotMap",
	},
	{
		Name: "slot map is loaded after a refused probe",
		File: "internal/transport/pool.go",
		Old:  "p.primary.statsMayBlock() || ",
		New:  "",

		Package: transport, Run: "TestDeadlineHoldsWhileClusterHasNoSlotMap",
	},
	{
		Name: "slot map is loaded for a single renewal",
		File: "internal/redisstore/renew.go",
		Old:  "len(rs) > 1",
		New:  "true",

		Package: clienttest, Run: "TestExtendClaimKeepsDeadlineWithoutSlotMap",
	},
	{
		Name: "no resend through a wrapper",
		File: "internal/transport/primary.go",
		Old:  "!p.plain && !p.executed.Load()",
		New:  "!p.plain",

		Package: clienttest, Run: "TestBrokenHandshakesCostNoBackoff",
	},
	{
		Name: "no resend of the first command through a wrapper",
		File: "internal/transport/primary.go",
		Old:  "!p.plain && ",
		New:  "",

		Package: clienttest, Run: "TestBrokenHandshakesCostNoBackoff",
	},
	{
		Name: "short deadline runs inline on a default client",
		File: "internal/transport/route.go",
		Old:  "left >= 2*b.limit && ",
		New:  "",

		Package: clienttest, Run: "TestShortDeadlineHoldsOnDefaultClient",
	},
	{
		Name: "release waits behind new acquisitions",
		File: "internal/sched/queue.go",
		Old:  "q.popped%fairShare != 0",
		New:  "false",

		Package: clienttest, Run: "TestHolderPassesQueuedAcquisitions",
	},
	{
		Name: "all waiters retry throughout an outage",
		File: "internal/coordinator/attempt.go",
		Old:  "!p.Try && a.unanswered > 0",
		New:  "false",

		Package: clienttest, Run: "TestFrozenServerCostsTheSameWithAnyNumberOfWaiters/Do",
	},
	{
		Name: "each queued command meets the missing script",
		File: "internal/transport/run.go",
		Old:  "if again {",
		New:  "if again && false {",

		Package: clienttest, Run: "TestBurstLoadsScriptOnce",
	},
	{
		Name: "timeouts of queued votes add up",
		File: "redlock/admission.go",
		Old:  ".len() < q.need",
		New:  ".len() < 0",

		Package: clienttest, Run: "TestRedlockCallsOnFrozenNodesEndInTimeAtAnyLoad",
	},
	{
		Name: "Redlock's lease counts from the end of its vote",
		File: "redlock/acquire.go",
		Old:  "reply.Sent = admitted",
		New:  "reply.Sent = admitted.Add(time.Since(admitted))",

		Package: clienttest, Run: "TestRedlockDeadlineCountsFromVoteInBurst",
	},
	{
		Name: "cancelled caller keeps its turn",
		File: "redlock/admission.go",
		Old:  "\t\tq.leave()\n",
		New:  "",

		Package: clienttest, Run: "TestRedlockServesCallersAfterCancelledBurst",
	},
	{
		Name: "queue reviewed once per caller",
		File: "internal/transport/queue.go",
		Old:  "*time.Microsecond",
		New:  "*0",

		Package: clienttest, Run: "TestFrozenServerWithStaggeredCallersTakesLinearTime",
	},
}
