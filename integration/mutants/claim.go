package mutants

// claimMutants cover claims.
var claimMutants = []Mutant{
	{
		Name: "unreplicated claim deleted",
		File: "internal/redisstore/replicas.go",
		Old:  "if r.Reusable {",
		New:  "if false {",

		Package: root, Run: "TestClaimNeverDeletesCallersToken",
	},
	{
		Name: "ReleaseClaim hides a delete in doubt",
		File: "claimer.go",
		Old:  "c.inDoubt != nil && (err == nil || errors.Is(err, ErrLost))",
		New:  "false",

		Package: root, Run: "TestReleaseClaimReportsDeleteThatMayStillArrive",
	},
	{
		Name: "refused claim hides a command in doubt",
		File: "claimer.go",
		Old:  "c.inDoubt != nil && !errors.Is(err, ErrUnknown)",
		New:  "false",

		Package: root, Run: "TestClaimReportsCommandThatMayStillArrive",
	},
	{
		Name: "ExtendClaim takes a free key",
		File: "claimer.go",
		Old:  ":= c.send(ctx, schema.NoToken)",
		New:  ":= c.send(ctx, \"\")",

		Package: clienttest, Run: conformance + "a_claim_excludes_others_until_any_process_releases_it",
	},
	{
		Name: "ExtendClaim ignores the grace period",
		File: "claimer.go",
		Old:  "if !c.moves {\n\t\treturn c.renew",
		New:  "if true {\n\t\treturn c.renew",

		Package: root, Run: "TestExtendClaimIsRefusedInGracePeriod",
	},
	{
		Name: "late claim accepted",
		File: "claimer.go",
		Old:  "!sent.Usable(c.ttl, time.Now())",
		New:  "false",

		Package: root, Run: "TestClaimNeverDeletesCallersToken",
	},
	{
		Name: "claim waits for its own token",
		File: "internal/coordinator/outcome.go",
		Old:  "r.held && p.StopAt != \"\"",
		New:  "false",

		Package: root, Run: "TestClaimStopsWaitingWhenItsTokenHolds",
	},
	{
		Name: "claim waits for its own token behind the queue head",
		File: "internal/coordinator/head.go",
		Old:  "return w.stopAt == holder",
		New:  "return false",

		Package: root, Run: "TestClaimStopsWaitingBehindAnotherToken",
	},
	{
		Name: "rollback of a claim lasts for its TTL",
		File: "internal/coordinator/rollback.go",
		Old:  "cmp.Or(p.maxDelay, p.Terms.TTL)",
		New:  "cmp.Or(p.Terms.TTL)",

		Package: root, Run: "TestClaimRollbackEndsLongBeforeTTL",
	},
	{
		Name: "outage ends the rollback of a claim",
		File: "internal/coordinator/rollback.go",
		Old:  "if answered ||",
		New:  "if true ||",

		Package: coordinator, Run: "TestClaimInDoubtIsRolledBackAfterOutage",
	},
	{
		Name: "claim waits under its own TTL",
		File: "claimer.go",
		Old:  "if c.ttl <= c.req.Terms.TTL {",
		New:  "if true {",

		Package: coordinator, Run: "TestWaitingClaimBlocksNameForLockerTTLAtMost",
	},
	{
		Name: "claim keeps the TTL that it waited under",
		File: "claimer.go",
		Old:  "claim, err := c.extendGrant(ctx, g)",
		New:  "claim, err := c.claimOf(g, nil)",

		Package: coordinator, Run: "TestClaimThatWaitedLastsItsWholeTTL",
	},
	{
		Name: "claim trusts a grant message",
		File: "internal/coordinator/attempt.go",
		Old:  "p.Claim ||",
		New:  "false ||",

		Package: clienttest, Run: "TestClaimBehavesTheSameOnEveryRoute/single/queue/random",
	},
	{
		Name: "untransferred key kept",
		File: "claimer.go",
		Old:  "err != nil || c.reply.AlreadyOurs",
		New:  "c.reply.AlreadyOurs",

		Package: root, Run: "TestClaimRollsBackRandomTokens",
	},
	{
		Name: "spare permit kept",
		File: "claimer.go",
		Old:  "err != nil || c.reply.AlreadyOurs",
		New:  "err != nil",

		Package: root, Run: "TestClaimOnSemaphoreTakesOnePermitPerToken",
	},
	{
		Name: "claim with an owner cannot be broken",
		File: "internal/schema/value.go",
		Old:  "parts = claimPattern.FindStringSubmatch(value)",
		New:  "parts = nil",

		Package: root, Run: "TestClaimCanBeInspectedAndBroken",
	},
	{
		Name: "Redlock deletes a claim in the background",
		File: "redlock/token.go",
		Old:  "v.req.reusable ||",
		New:  "false ||",

		Package: redlock, Run: "TestReleaseClaimRetriesFailedNodeOnlyForUUID",
	},
	{
		Name: "Redlock cleans up after ExtendClaim",
		File: "claimer.go",
		Old:  "func() bool { return false }",
		New:  "func() bool { return true }",

		Package: redlock, Run: "TestExtendClaimChangesNoOtherKey",
	},
	{
		Name: "claim extended after its grant has expired",
		File: "claimer.go",
		Old:  "time.Now().Before(g.Deadline())",
		New:  "ctx.Err() == nil",

		Package: redlock, Run: "TestClaimExtendedTooLateReturnsNoStaleFence",
	},
	{
		Name: "long claim overtakes local waiters",
		File: "internal/coordinator/bypass.go",
		Old:  "(q.req.Terms.Permits > 1 || q.req.Once) && q.shouldBarge()",
		New:  "q.req.FreeTTL > 0",

		Package: coordinator, Run: "TestLongClaimWaitsBehindLocalWaiter",
	},
	{
		Name: "long claim forgets its first reply",
		File: "internal/coordinator/first.go",
		Old:  "a.request = q.req",
		New: "a.request, a.errs, a.last = q.req, errorHistory{}, result{}\n" +
			"q.queue.setLastHeld(q.req.Key.Lock, LastHeld{})",

		Package: coordinator, Run: "TestLongClaimReportsHeldAfterOneRoundTrip/random",
	},
	{
		Name: "claim with a token forgets its first reply",
		File: "internal/coordinator/held.go",
		Old:  "last := q.req.LastHeld",
		New:  "last := LastHeld{}",

		Package: coordinator, Run: "TestLongClaimReportsHeldAfterOneRoundTrip/own",
	},
	{
		Name: "long claim of a free name is extended",
		File: "claimer.go",
		Old:  "c.req.FreeTTL = c.ttl",
		New:  "c.req.FreeTTL = 0",

		Package: coordinator, Run: "TestLongClaimOfFreeNameNeedsNoExtension",
	},
	{
		Name: "Redlock claim returns before a far node has its TTL",
		File: "redlock/claim.go",
		Old:  "pending != 0;",
		New:  "false;",

		Package: redlock, Run: "TestLongClaimReachesFarNodeBeforeItReturns",
	},
	{
		Name: "Redlock claim waits for a failed node",
		File: "redlock/claim.go",
		Old:  "q.all &^ q.unresponsive()",
		New:  "q.all",

		Package: redlock, Run: "TestLongClaimWaitsBrieflyForFrozenNode",
	},
}
