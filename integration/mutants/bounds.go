package mutants

// boundsMutants cover the rules for commands that wait in a queue.
var boundsMutants = []Mutant{
	{
		Name: "command waits for a setup in a full pool",
		File: "internal/transport/route.go",
		Old:  "b.patient && !b.pool.orFallback().isFull()",
		New:  "b.patient || false",

		Package: bounds, Run: "TestBounds/server-exhausted/100/Fence.Set/used/default",
	},
	{
		Name: "batch skips its probe",
		File: "internal/transport/batch.go",
		Old:  "i >= 0 && whole.probe",
		New:  "i >= 0 && false && whole.probe",

		Package: bounds, Run: "TestBounds/server-half-open/3000/Release/used/default",
	},
	{
		Name: "no second try after a blocked queue",
		File: "internal/transport/class.go",
		Old:  "return f.blocked",
		New:  "return false",

		Package: bounds, Run: "TestBounds/server-half-open/100/TryDo/per-call/default",
	},
	{
		Name: "new Locker has one queue for all shards",
		File: "internal/transport/batch.go",
		Old:  "k.rewritten.Load() && ",
		New:  "",

		Package: bounds, Run: "TestBounds/cluster-one-frozen/3000/TryDo/new/default",
	},
	{
		Name: "probes of a cluster close no connection",
		File: "internal/transport/probe.go",
		Old:  "node != nil && ",
		New:  "false && ",

		Package: bounds, Run: "TestBounds/cluster-half-open/100/Release/used/default",
	},
	{
		Name: "commands stay queued after the slot map has loaded",
		File: "internal/transport/batch.go",
		Old:  "\t\tb.loadSlots(key)\n",
		New:  "",

		Package: clienttest, Run: "TestFirstBurstOnClusterSparesHealthyShard",
	},
	{
		Name: "retries occupy the pool during a probe",
		File: "internal/transport/client.go",
		Old:  "b.pool.probing.Load() < maxParallel",
		New:  "false",

		Package: clienttest, Run: "TestRetriesWaitForProbeOutsidePool",
	},
	{
		Name: "each caller has its own view of the pool",
		File: "internal/transport/primary.go",
		Old:  "(*redis.Client); ok {",
		New:  "(*redis.Client); ok && false {",

		Package: clienttest, Run: "TestPoolAdmitsOneCommandPerConnection",
	},
	{
		Name: "too few votes for a slow link",
		File: "redlock/admission.go",
		Old:  "3 * 256",
		New:  "256",

		Package: clienttest, Run: "TestRedlockFillsPipelinesOnSlowLink",
	},
	{
		Name: "commands refused by the nodes that a quorum needs",
		File: "redlock/quorum.go",
		Old:  " || !n.quorum.justReplied()",
		New:  "",

		Package: bounds, Run: "TestBounds/redlock-half-open/3000/Extend/used/default",
	},
}
