package mutants

// transportMutants cover commands that reach the wrong key or server, and those
// that may still run although they are reported as failed. A delayed delete can end
// the next claim with the same token.
var transportMutants = []Mutant{
	{
		Name: "command treated as unsent after a hook replaces its arguments",
		File: "internal/transport/message.go",
		Old:  "m.marker.state.CompareAndSwap(unwritten, written)",
		New:  "",

		Package: clienttest, Run: "TestLostReplyWithHookThatReplacesArguments",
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
		Name: "cached clone misses later hooks",
		File: "internal/transport/options.go",
		Old:  "\treturn client\n",
		New:  "\treturn client.WithTimeout(time.Second)\n",

		Package: transport, Run: "TestProcessRunsAllHooks",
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
