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
		Old:  "unanswered: b.overdue(), abandoned: m}",
		New:  "unanswered: true, abandoned: m}",

		Package: clienttest, Run: "TestRetryAfterReplyOrDeadlineDoesNotProbe",
	},
	{
		Name: "pool probed for every retry",
		File: "internal/transport/probe.go",
		Old:  "!b.start.Before(r.next) && ",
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
		File: "internal/transport/batch.go",
		Old:  "node := b.Node(context.Background(), key)",
		New:  `node := b.Node(context.Background(), "")`,

		Package: clienttest, Run: "TestOutageOfShardCostsLikePlainLoop",
	},
	{
		Name: "release waits for a slow handshake",
		File: "internal/redisstore/release.go",
		Old:  "cmp.Or(r.Limit, transport.Timeout)",
		New:  "cmp.Or(r.Limit)",

		Package: clienttest, Run: "TestReleaseDoesNotWaitForSlowHandshake",
	},
	{
		Name: "calls wait for a silent server's handshake",
		File: "internal/transport/primary.go",
		Old:  "case silent, waited",
		New:  "case silent && false, waited",

		Package: transport, Run: "TestProcessDoesNotWaitForHandshakeOfSilentServer",
	},
	{
		Name: "handshake counts against the first command",
		File: "internal/transport/result.go",
		Old:  "b.limit, b.setup = Timeout, c.primary",
		New:  "b.limit = Timeout",

		Package: clienttest, Run: "TestFirstCallWaitsForSlowHandshake",
	},
	{
		Name: "handshake ends with its caller",
		File: "internal/transport/client.go",
		Old:  "return context.WithCancel(context.WithoutCancel(ctx))",
		New:  "return context.WithCancel(ctx)",

		Package: clienttest, Run: "TestHandshakeOutlivesCallWithMaxWait",
	},
	{
		Name: "no resend after READONLY",
		File: "internal/transport/primary.go",
		Old:  "if r.left--; r.left < 0 {",
		New:  "if r.left--; true {",

		Package: clienttest, Run: "TestRenewLeavesFormerPrimaryAtOnce",
	},
	{
		Name: "endless resends after READONLY",
		File: "internal/transport/primary.go",
		Old:  "p.readOnly = time.Now()",
		New:  "_ = p",

		Package: clienttest, Run: "TestResendsToReplicaAreBounded",
	},
	{
		Name: "silent renewal keeps the slot map",
		File: "internal/transport/pipeline.go",
		Old:  "time.AfterFunc(Timeout, c.reloadSlots)",
		New:  "time.AfterFunc(time.Hour, c.reloadSlots)",

		Package: transport, Run: "TestPipelineRefreshesTopologyWhileWaiting",
	},
	{
		Name: "a subscriber connection per Locker",
		File: "internal/pubsub/shared.go",
		Old:  "if h := old.(weak.Pointer[Hub]).Value(); h != nil {",
		New:  "if h := old.(weak.Pointer[Hub]).Value(); false {",

		Package: clienttest, Run: "TestLockerPerCallSharesConnections",
	},
	{
		Name: "new Redlock gives up during the handshake",
		File: "redlock/acquire.go",
		Old:  "const setupTimeouts = 8",
		New:  "const setupTimeouts = 0",

		Package: clienttest, Run: "TestRedlockFirstCallWaitsForSlowHandshake",
	},
}
