package mutants

// transportMutants cover error classification, hooks, routing and batching.
var transportMutants = []Mutant{
	{
		Name: "nil error of an unsent command taken for a reply",
		File: "internal/transport/result.go",
		Old:  "err == redis.Nil && m.maybeSent()",
		New:  "err == redis.Nil",

		Package: clienttest, Run: "TestHookThatReturnsNilWithoutSendingGivesNoVerdict",
	},
	{
		Name: "handshake's error taken for the command's",
		File: "internal/transport/class.go",
		Old:  "f.sent && ",
		New:  "",

		Package: clienttest, Run: "TestMistakeInClientOptionsGivesNoVerdict",
	},
	{
		Name: "command treated as unsent after a hook replaces its arguments",
		File: "internal/transport/message.go",
		Old:  "case slices.Contains(args, any(&m.marker)) ||",
		New:  "case len(args) > 0 || slices.Contains(args, any(&m.marker)) ||",

		Package: clienttest, Run: "TestLostReplyWithHookThatReplacesArguments",
	},
	{
		Name: "withdrawn command breaks its pipeline",
		File: "internal/transport/message.go",
		Old: "\tcase m.marker.state.Load() == withdrawn:\n" +
			"\t\treturn withdrawnArgs\n" +
			"\tcase slices",
		New: "\tcase slices",

		Package: transport, Run: "TestBatchPartlyWithdrawn",
	},
	{
		Name: "interrupted handshake taken for a closed client",
		File: "internal/transport/closed.go",
		Old:  "if !errors.Is(res.err, redis.ErrClosed) {",
		New:  "if true {",

		Package: redisstore, Run: "TestGracePeriodRestoreSurvivesInterruptedHandshake",
	},
	{
		Name: "retry does not probe the pool",
		File: "internal/transport/route.go",
		Old:  "m.Route == Probed || ",
		New:  "",

		Package: clienttest, Run: "TestLeaseSurvivesHalfOpenClusterAndWrapperConnections",
	},
	{
		Name: "context error of another caller's dial exposed",
		File: "internal/transport/result.go",
		Old:  "if !sched.Expired(b.ctx) && isContextError",
		New:  "if sched.Expired(b.ctx) && isContextError",

		Package: clienttest, Run: "TestTryAcquireHidesContextErrorOfEarlierDial",
	},
	{
		Name: "separate clients treated as clones",
		File: "internal/transport/options.go",
		Old:  "\t\tidentical(x.Dialer, y.Dialer) &&\n",
		New:  "",

		Package: transport, Run: "TestSharesPoolOnlyWithClones",
	},
	{
		Name: "context cause classified as a client error",
		File: "internal/transport/result.go",
		Old:  "case isContextCause(sendCtx, err) || isContextCause(b.ctx, err):",
		New:  "case alone != alone:",

		Package: transport, Run: "TestClassifyIgnoresContextCause",
	},
	{
		Name: "resend reuses arguments that a hook has rewritten",
		Edits: []Edit{
			{
				File: "internal/transport/run.go",
				Old:  "\tvar resender Resender\n",
				New:  "\tvar resender Resender\n\tvar args []any\n",
			},
			{
				File: "internal/transport/run.go",
				Old:  "\t\tm.cmd = *redis.NewCmd(ctx, fill(&m.Message, s.AppendCommand(m.args[:0], byText))...)\n",
				New: "\t\tif args == nil {\n" +
					"\t\t\targs = fill(&m.Message, s.AppendCommand(m.args[:0], byText))\n" +
					"\t\t}\n" +
					"\t\ts.AppendCommand(args[:0], byText)\n" +
					"\t\tm.cmd = *redis.NewCmd(ctx, args...)\n",
			},
		},

		Package: clienttest, Run: "TestHookRewritesArgumentsOnce",
	},
	{
		Name: "hook context never expires",
		File: "internal/transport/context.go",
		Old:  "shared := c.deadline.get(b.start)",
		New:  "shared := context.WithoutCancel(ctx)",

		Package: clienttest, Run: "TestHookContextFollowsContextContract",
	},
	{
		Name: "unsent command treated as in doubt",
		File: "internal/transport/result.go",
		Old:  "sent := !m.withdraw()",
		New:  "sent := true",

		Package: clienttest, Run: "TestTryAcquireOneFaultSameErrorOnEveryClient",
	},
	{
		Name: "proxy error treated as a Redis refusal",
		File: "internal/transport/class.go",
		Old:  `return Unknown, ""`,
		New:  `return Permanent, ""`,

		Package: clienttest, Run: "TestTryAcquireOneFaultSameErrorOnEveryClient",
	},
	{
		Name: "error code trusted without its message",
		File: "internal/transport/class.go",
		Old:  "`BUSY (Redis|Valkey) is busy running a (script|module command)`",
		New:  "`BUSY `",

		Package: transport, Run: "TestClassifyReplyTrustsOnlyKnownRefusals",
	},
	{
		Name: "Redis error text trusted inside a proxy error",
		File: "internal/transport/class.go",
		Old:  `regexp.MustCompile("^(?:"+r.text+")")`,
		New:  "regexp.MustCompile(r.text)",

		Package: transport, Run: "TestClassifyReplyTrustsOnlyKnownRefusals",
	},
	{
		Name: "Redis 6 script error not recognized",
		File: "internal/transport/class.go",
		Old:  "prefix.FindString(text)",
		New:  `prefix.FindString(text[:min(len("ERR "), len(text))])`,

		Package: transport, Run: "TestClassifyReplyTrustsOnlyKnownRefusals",
	},
	{
		Name: "hook panic classified as retryable",
		File: "internal/transport/result.go",
		Old:  "\tf := &Failure{Class: class,",
		New: "\tif res.panicked != nil {\n" +
			"\t\tclass = Retryable\n" +
			"\t}\n" +
			"\tf := &Failure{Class: class,",

		Package: clienttest, Run: "TestHookPanicDuringFirstAttempt",
	},
	{
		Name: "cached clone misses later hooks",
		File: "internal/transport/options.go",
		Old:  "\treturn client\n",
		New:  "\treturn client.WithTimeout(time.Second)\n",

		Package: transport, Run: "TestProcessRunsAllHooks",
	},
	{
		Name: "handshake outlasts the timeout",
		File: "internal/transport/route.go",
		Old:  "b.pool.idleConns() > 0",
		New:  "b.pool.idleConns() >= 0",

		Package: transport, Run: "TestProcessInlineLimitCoversHandshake",
	},
	{
		Name: "batch runs in the context of one caller",
		File: "internal/transport/batch.go",
		Old:  "if len(bt.requests) == 1 {",
		New:  "if len(bt.requests) > 0 {",

		Package: clienttest, Run: "TestHookSeesCorrectCallerAndArguments",
	},
	{
		Name: "stale credentials treated as a permanent failure",
		File: "internal/transport/result.go",
		Old:  "b.client.rotatingCredentials && hasCode(",
		New:  "false && hasCode(",

		Package: clienttest, Run: "TestAcquireRetriesStaleProvidedCredentials",
	},
	{
		Name: "plain client retries MOVED forever",
		File: "internal/redisstore/store.go",
		Old:  `if transport.HasCode(err, "MOVED") && !client.IsCluster() {`,
		New:  `if transport.HasCode(err, "MOVED") && client.IsCluster() {`,

		Package: clienttest, Run: "TestAcquireReportsPlainClientOnClusterNode",
	},
	{
		Name: "wrapped cluster client treated as a single server",
		File: "internal/redisstore/store.go",
		Old:  "pubsub.For(transport.Unwrap(rdb))",
		New:  "pubsub.For(rdb)",

		Package: clienttest, Run: "TestListenHearsReleasesOnWrappedClusterClient",
	},
	{
		Name: "background panic not logged",
		File: "internal/observe/logs.go",
		Old:  "; panicked {",
		New:  "; panicked && false {",

		Package: clienttest, Run: "TestHookPanicInBackgroundIsLogged",
	},
	{
		Name: "batched command in flight reported as unsent",
		File: "internal/transport/batch.go",
		Old:  "if r.batch == nil {",
		New:  "if true {",

		Package: transport, Run: "TestBatchLostReplyIsUnknown",
	},
	{
		Name: "batch sent after all callers have withdrawn",
		Edits: []Edit{
			{
				File: "internal/transport/batch.go",
				Old:  "r.abandon(r.m)",
				New:  "&Failure{Class: Unknown, err: r.reason()}",
			},
			{
				File: "internal/transport/batch.go",
				Old:  "\tbt.cancel()\n",
				New:  "",
			},
			{
				File: "internal/transport/wait.go",
				Old:  "if m.withdraw() {",
				New:  "if !m.maybeSent() {",
			},
		},

		Package: transport, Run: "TestBatchAbandonedDuringDial",
	},
	{
		Name: "unanswered batch blocks later ones",
		File: "internal/transport/batch.go",
		Old:  "time.AfterFunc(slowAfter, func",
		New:  "time.AfterFunc(time.Hour, func",

		Package: transport, Run: "TestBatchUnansweredDoesNotBlockQueue",
	},
	{
		Name: "slow batches fill the pipeline pool",
		File: "internal/transport/batch.go",
		Old:  "n < maxInFlight && ",
		New:  "",

		Package: transport, Run: "TestBatchOverlapsPipelines",
	},
	{
		Name: "command runs inline on a connection without deadlines",
		File: "internal/transport/options.go",
		Old:  "o.ReadTimeout < 0 || o.WriteTimeout < 0",
		New:  "o == nil",

		Package: transport, Run: "TestProcessTimesOutWithoutSocketDeadlines",
	},
	{
		Name: "caller blocked by a credentials provider",
		File: "internal/transport/route.go",
		Old:  ", c.blockingCredentials && b.ctx.Done() != nil",
		New:  "",

		Package: transport, Run: "TestProcessWithSlowCredentialsProvider",
	},
	{
		Name: "caller blocked while the slot map loads",
		File: "internal/transport/cluster.go",
		Old:  "b.Node(withoutIO, key)",
		New:  "b.Node(context.Background(), key)",

		Package: transport, Run: "TestBatchDeadlineBeforeSlotMapLoads",
	},
	{
		Name: "batches routed by keys that a hook rewrites",
		File: "internal/transport/batch.go",
		Old:  "case m.Key() == key:",
		New:  "case true:",

		Package: transport, Run: "TestBatchDisabledByKeyHookInCluster",
	},
	{
		Name: "unknown go-redis client accepted",
		File: "internal/transport/unwrap.go",
		Old:  "case t.PkgPath() == goRedis,",
		New:  "case t == reflect.TypeFor[redis.Ring](),",

		Package: clienttest, Run: "TestNewRefusesMultiDBClient",
	},
	{
		Name: "batch bypasses a wrapper that rewrites keys",
		File: "internal/transport/batch.go",
		Old:  "c.IsPlain()",
		New:  "true",

		Package: clienttest, Run: "TestAcquireUsesProcessOfWrapperUnderLoad",
	},
}
