package mutants

// queueMutants cover the wait queue in Redis and its subscriptions.
var queueMutants = []Mutant{
	{
		Name: "grant revoked when the publish count is 0",
		File: "lua/lib/grant.lua",
		Old:  "publish_command(waiter.channel)\n    if command then",
		New: "publish_command(waiter.channel) or 'PUBLISH'\n" +
			"    if publish(waiter.channel, waiter.token .. ' +' .. waiter.ttl_ms .. ' 0') ~= 0 then",

		Package: redisstore, Run: "TestReleasePublishesOnlyFinalGrant",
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
		File: "internal/redisstore/queue.go",
		Old:  "res.abandonEntry(entry, res.err)",
		New:  "r.Resent, r.WantHolder = true, true\n\t\ts.acquireByScript(ctx, r, res)",

		Package: coordinator, Run: "TestSemaphoreKeepsPermitTakenDuringMigration",
	},
	{
		Name: "grant to an unreachable queue entry not rolled back",
		File: "internal/coordinator/token.go",
		Old:  "t.recordFailure(r)\n\t\trollBack = *t",
		New:  "",

		Package: coordinator, Run: "TestAcquireIgnoresGrantFromBeforeMigration",
	},
	{
		Name: "grant trusted after a gap between checks",
		File: "internal/coordinator/token.go",
		Old:  " && t.maxGap < ttl-lease.Drift(ttl)",
		New:  "",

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
		File: "internal/redisstore/queue.go",
		Old:  "\t\ts.bypassQueue(r.Key.Lock, res.err)\n",
		New:  "",

		Package: coordinator, Run: "TestAcquireLeavesQueueWhenCheckIsRefused",
	},
	{
		Name: "queue grant deadline counted from receipt of the message",
		File: "internal/coordinator/attempt.go",
		Old:  "sent: t.checked,",
		New:  "sent: lease.Now(),",

		Package: coordinator, Run: "TestQueueGrantDeadlineCountsFromLastCheck",
	},
	{
		Name: "caller runs on a short grant",
		File: "internal/coordinator/token.go",
		Old:  "t.offer.Lasts >= ttl",
		New:  "t.offer.Lasts > 0",

		Package: coordinator, Run: "TestAcquireFromQueueProtectsPausedHolderForTTL",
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
		Old:  "Token: t.value, Place: t.entry,",
		New:  "Token: t.value,",

		Package: coordinator, Run: "TestQueueSkipsCancelledAndDeadWaiters",
	},
	{
		Name: "grant to an old waiter lasts its whole TTL",
		File: "lua/lib/grant.lua",
		Old:  "if not is_new and",
		New:  "if false and",

		Package: coordinator, Run: "TestQueueSkipsCancelledAndDeadWaiters",
	},
	{
		Name: "no fairness window for polling clients",
		File: "lua/lib/release.lua",
		Old:  "window_ms = (queued or unaware ~= '') and fairness_window_ms(unaware) or 0",
		New:  "window_ms = 0",

		Package: coordinator, Run: "TestFairnessWindowAdmitsPollingClient",
	},
	{
		Name: "queued waiter misses releases by a queue-unaware holder",
		File: "internal/coordinator/wait.go",
		Old:  "\t\t\ta.subscribeExtra(ctx)\n",
		New:  "",

		Package: coordinator, Run: "TestQueueSharesLockWithQueueUnawareProcesses", Racing: true,
	},
	{
		Name: "no fairness window for queue-unaware subscribers",
		File: "lua/lib/fairness.lua",
		Old:  "if unaware == 'listen' and poll_ms == 0 then",
		New:  "if false then",

		Package: coordinator, Run: "TestQueueSharesLockWithQueueUnawareProcesses", Racing: true,
	},
	{
		Name: "granted token enqueued again",
		File: "internal/coordinator/token.go",
		Old:  "t.state, t.doubt = stateGranted, nil",
		New:  `t.state, t.doubt, t.entry = stateGranted, nil, ""`,

		Package: coordinator, Run: "TestStepTable",
	},
	{
		Name: "fenced waiter dequeued by an unfenced client",
		File: "lua/lib/grant.lua",
		Old:  "if waiter.fence_count ~= '0' and not counter_key then",
		New:  "if false then",

		Package: coordinator, Run: "TestFencedWaiterKeepsPosition",
	},
	{
		Name: "new waiter has to confirm its grant",
		File: "lua/lib/grant.lua",
		Old:  "if not is_new and",
		New:  "if",

		Package: coordinator, Run: "TestAcquireFromQueueProtectsPausedHolderForTTL",
	},
	{
		Name: "waiter whose clock is ahead counts as new",
		File: "lua/lib/grant.lua",
		Old:  "math.abs(now_s - waiter.since)",
		New:  "now_s - waiter.since",

		Package: coordinator, Run: "TestAcquireConfirmsGrantDespiteClockSkew",
	},
	{
		Name: "confirmation leaves the short TTL",
		File: "lua/lib/reacquire.lua",
		Old:  "  raise_ttl(lock, ttl_ms)\n",
		New:  "",

		Package: coordinator, Run: "TestAcquireFromQueueProtectsPausedHolderForTTL",
	},
	{
		Name: "each silent waiter costs a grant",
		File: "lua/lib/grant.lua",
		Old:  "if not own_token or waiter.token == own_token then",
		New:  "if true then",

		Package: coordinator, Run: "TestSilentWaitersCostOneTTLInAll",
	},
	{
		Name: "reset keeps the end of a long queue",
		File: "lua/lib/waiter.lua",
		Old:  "  redis.call('DEL', queue_key)\n",
		New:  "",

		Package: coordinator, Run: "TestQueueResetDropsMoreThanItWakes",
	},
	{
		Name: "reset wakes no waiter",
		File: "lua/lib/waiter.lua",
		Old:  "    wake_waiter(head, TRY_MESSAGE .. ' ' .. i * SPACING_MS)\n",
		New:  "",

		Package: coordinator, Run: "TestQueueKeepsOrderAfterReset",
	},
	{
		Name: "queue entry left behind in a slot migration",
		File: "internal/redisstore/release.go",
		Old:  "if r.Place != \"\" && err != nil &&",
		New:  "if false &&",

		Package: coordinator, Run: "TestRollbackRemovesEntryAfterMigration",
	},
	{
		Name: "grant to a first waiter that has stopped checking",
		File: "lua/lib/grant.lua",
		Old:  "return queue_left_ms > 0 and",
		New:  "return false and",

		Package: coordinator, Run: "TestSilentWaitersCostOneGrantUnderTraffic",
	},
	{
		Name: "any check passes for the first waiter's",
		File: "lua/enter.lua",
		Old:  "check.\nif position == 1 then",
		New:  "check.\nif true then",

		Package: coordinator, Run: "TestSilentWaitersCostOneGrantUnderTraffic",
	},
	{
		Name: "any new waiter passes for the first",
		File: "lua/enter.lua",
		Old:  "enqueue(queue_key, entry)\n  if position == 1 then",
		New:  "enqueue(queue_key, entry)\n  if true then",

		Package: coordinator, Run: "TestSilentWaitersCostOneGrantUnderTraffic",
	},
	{
		Name: "first waiter's checks go unrecorded",
		File: "lua/enter.lua",
		Old:  "check.\nif position == 1 then",
		New:  "check.\nif false then",

		Package: coordinator, Run: "TestQueueNotResetWhenKeyFreedOnPurpose",
	},
	{
		Name: "moving queue taken for a silent one",
		File: "lua/lib/grant.lua",
		Old:  "    redis.pcall('PEXPIRE', queue_key, QUEUE_TTL_MS)",
		New:  "",

		Package: coordinator, Run: "TestQueueNotResetWhileItMoves",
	},
	{
		Name: "grant by a release settles a check in doubt",
		File: "internal/coordinator/token.go",
		Old:  ` && t.entry == "":`,
		New:  ":",

		Package: coordinator, Run: "TestCheckThatArrivesAfterReleaseIsRolledBack",
	},
	{
		Name: "queue reset because its first waiters gave up",
		File: "lua/lib/leave.lua",
		Old:  "if was_first then",
		New:  "if false then",

		Package: coordinator, Run: "TestQueueNotResetWhileWaitersLeave",
	},
	{
		Name: "replica confirms a queue entry",
		File: "lua/enter.lua",
		Old:  "refusal = replica_error(lock, value)",
		New:  "",

		Package: clienttest, Run: "TestEnterRefusedByReplica",
	},
	{
		Name: "queue reset before its first waiter is overdue",
		File: "lua/lib/grant.lua",
		Old:  "MAX_SILENCE_MS = 1500",
		New:  "MAX_SILENCE_MS = 1400",

		Package: coordinator, Run: "TestSilentWaiterIsGrantedLockOnlyWithinMaxSilence",
	},
	{
		Name: "a waiter's check ends a fairness window",
		File: "lua/enter.lua",
		Old:  "if window_ms > 0 then",
		New:  "if window_ms > 0 and attempt == 'new' then",

		Package: coordinator, Run: "TestFairnessWindowSurvivesSimultaneousChecks",
	},
}
