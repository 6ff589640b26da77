package mutants

// queueMutants cover the wait queue in Redis and its subscriptions.
var queueMutants = []Mutant{
	{
		Name: "grant revoked when the publish count is 0",
		File: "lua/lib/grant.lua",
		Old:  "publish_command(waiter.channel)\n    if command then",
		New: "publish_command(waiter.channel) or 'PUBLISH'\n" +
			"    if publish(waiter.channel, waiter.token .. ' +' .. waiter.ttl_ms .. ' 0') ~= 0 then",

		Package: root, Run: "TestReleasePublishesOnlyFinalGrant",
	},
	{
		Name: "grant to a waiter without a subscriber",
		File: "lua/lib/grant.lua",
		Old:  "publish_command(waiter.channel)",
		New:  "publish_command(waiter.channel) or 'PUBLISH'",

		Package: coordinator, Run: "TestReleaseSkipsUncountedWaiter",
	},
	{
		Name: "grant of an earlier version trusted without confirmation",
		File: "internal/redisstore/queue.go",
		Old:  `if !strings.HasPrefix(ms, "+") {`,
		New:  "if false {",

		Package: coordinator, Run: "TestAcquireConfirmsGrantNotMarkedFinal",
	},
	{
		Name: "subscription left on the demoted primary",
		File: "internal/redisstore/queue.go",
		Old:  "\t\t\ts.hub.Reconnect(schema.GrantChannel(r.Key.Lock, s.id))\n",
		New:  "",

		Package: coordinator, Run: "TestAcquireMovesSubscriptionToNewPrimary",
	},
	{
		Name: "subscriber reconnects without a rate limit",
		File: "internal/pubsub/pubsub.go",
		Old:  ">= minAge {",
		New:  ">= 0 {",

		Package: coordinator, Run: "TestAcquireLimitsReconnectsThatDoNotHelp",
	},
	{
		Name: "queued token used outside the queue",
		File: "internal/redisstore/acquire.go",
		Old:  "res.reply, res.err = abandonEntry(res.reply.Place, res.err)",
		New:  "r.Resent, r.WantHolder = true, true\n\t\treturn s.acquireByScript(ctx, r)",

		Package: coordinator, Run: "TestSemaphoreKeepsPermitTakenDuringMigration",
	},
	{
		Name: "grant to an unreachable queue entry not rolled back",
		File: "internal/coordinator/token.go",
		Old:  "reply.Place)\n\t\ta.rollBack()",
		New:  "reply.Place)",

		Package: coordinator, Run: "TestAcquireIgnoresGrantFromBeforeMigration",
	},
	{
		Name: "grant trusted after a gap between checks",
		File: "internal/coordinator/attempt.go",
		Old:  "case a.maxCheckGap >= g.Lasts-lease.Drift(g.Lasts):",
		New:  "case false:",

		Package: coordinator, Run: "TestAcquireIgnoresExpiredGrantAfterDuplicate",
	},
	{
		Name: "subscriber probe delivered to waiters",
		File: "internal/redisstore/queue.go",
		Old:  "if text != probeMessage {",
		New:  "if true {",

		Package: coordinator, Run: "TestAttendDropsProbes",
	},
	{
		Name: "queued waiter forgets a refusal",
		File: "internal/redisstore/acquire.go",
		Old:  "\t\ts.bypassQueue(r.Key.Lock, res.err)\n",
		New:  "",

		Package: coordinator, Run: "TestAcquireLeavesQueueWhenCheckIsRefused",
	},
	{
		Name: "queue grant deadline counted from receipt of the message",
		File: "internal/coordinator/attempt.go",
		Old:  "Sent: a.seenQueued,",
		New:  "Sent: lease.Now(),",

		Package: coordinator, Run: "TestQueueGrantDeadlineCountsFromLastCheck",
	},
	{
		Name: "queue grant trusted for the full TTL",
		File: "internal/coordinator/attempt.go",
		Old:  "Sent: a.seenQueued, InitialTTL: g.Lasts,",
		New:  "Sent: a.seenQueued,",

		Package: coordinator, Run: "TestQueueGrantDeadlineCountsFromLastCheck",
	},
	{
		Name: "token enqueued again on every check",
		File: "lua/enter.lua",
		Old:  "queue_key)\nif attempt == 'new' then",
		New:  "queue_key)\nif true then",

		Package: coordinator, Run: "TestAcquireIgnoresStaleGrantMessage",
	},
	{
		Name: "queue entry outlives its waiter",
		File: "internal/coordinator/rollback.go",
		Old:  "Unanswered: r.Unanswered, Place: r.Place,",
		New:  "Unanswered: r.Unanswered,",

		Package: coordinator, Run: "TestQueueSkipsCancelledAndDeadWaiters",
	},
	{
		Name: "grant to a dead waiter lasts the full TTL",
		File: "internal/redisstore/queue.go",
		Old:  "min(r.TTL, grantTTL)",
		New:  "r.TTL",

		Package: coordinator, Run: "TestQueueSkipsCancelledAndDeadWaiters",
	},
	{
		Name: "no fairness window for polling clients",
		File: "lua/lib/release.lua",
		Old:  "window_ms = (head or unaware ~= '') and fairness_window_ms(unaware) or 0",
		New:  "window_ms = 0",

		Package: coordinator, Run: "TestFairnessWindowAdmitsPollingClient",
	},
	{
		Name: "queued waiter misses releases by a queue-unaware holder",
		File: "internal/coordinator/wait.go",
		Old:  "\t\t\ta.subscribeExtra(ctx)\n",
		New:  "",

		Package: coordinator, Run: "TestQueueSharesLockWithQueueUnawareProcesses",
	},
	{
		Name: "no fairness window for queue-unaware subscribers",
		File: "lua/lib/fairness.lua",
		Old:  "if unaware == 'listen' and poll_ms == 0 then",
		New:  "if false then",

		Package: coordinator, Run: "TestQueueSharesLockWithQueueUnawareProcesses",
	},
	{
		Name: "granted token enqueued again",
		File: "internal/coordinator/token.go",
		Old:  `if err == nil && reply.Token == "" && r.Place != "" {`,
		New:  "if err != nil && err == nil {",

		Package: coordinator, Run: "TestAcquireNeverRequeuesGrantedToken",
	},
	{
		Name: "fenced waiter dequeued by an unfenced client",
		File: "lua/lib/grant.lua",
		Old:  "if waiter.fence_count ~= '0' and not counter_key then",
		New:  "if false then",

		Package: coordinator, Run: "TestFencedWaiterKeepsPosition",
	},
}
