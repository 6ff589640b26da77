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
		File: "claim_extend_release.go",
		Old:  "c.inDoubt != nil && (err == nil || errors.Is(err, ErrLost))",
		New:  "false",

		Package: root, Run: "TestReleaseClaimReportsDeleteThatMayStillArrive",
	},
	{
		Name: "cancelled ReleaseClaim is repeated",
		File: "release_context.go",
		Old:  "err := release(budget, undelayed)\n",
		New: "err := release(ctx, ctx)\n" +
			"\tif errors.Is(err, context.Canceled) {\n" +
			"\t\tbudget = context.WithoutCancel(budget)\n\t\terr = release(budget, budget)\n\t}\n",

		Package: clienttest, Run: "TestCancelledReleaseClaimSparesNewerClaim",
	},
	{
		Name: "ReleaseClaim delays the cancellation of every delete",
		File: "release_context.go",
		Old:  "release(budget, undelayed)",
		New:  "release(budget, budget)",

		Package: clienttest, Run: "TestCancelledReleaseClaimSparesNewerClaim",
	},
	{
		Name: "cancelled ReleaseClaim resends a delete in doubt",
		File: "claim_extend_release.go",
		Old:  "c.store.Release(step, r)",
		New:  "c.store.Release(ctx, r)",

		Package: clienttest, Run: "TestCancelledReleaseClaimSparesNewerClaim",
	},
	{
		Name: "ExtendClaim takes a free key",
		File: "claim_extend_release.go",
		Old:  ":= c.send(ctx, schema.NoToken, c.ttl)",
		New:  ":= c.send(ctx, \"\", c.ttl)",

		Package: clienttest, Run: conformance + "a_claim_excludes_others_until_any_process_releases_it",
	},
	{
		Name: "ExtendClaim ignores the grace period",
		File: "claim_extend_release.go",
		Old:  "if !c.moves {\n\t\treturn c.renew",
		New:  "if true {\n\t\treturn c.renew",

		Package: root, Run: "TestExtendClaimIsRefusedInGracePeriod",
	},
	{
		Name: "late claim accepted",
		File: "claim_command.go",
		Old:  "!c.req.Terms.Usable(sent, ttl, time.Now())",
		New:  "false",

		Package: root, Run: "TestClaimNeverDeletesCallersToken",
	},
	{
		Name: "claim keeps the TTL that it waited under",
		File: "claim_acquire.go",
		Old:  "claim, err := c.extendGrant(ctx, g)",
		New:  "claim, err := c.claimOf(g, nil)",

		Package: coordinator, Run: "TestClaimThatWaitedLastsItsWholeTTL",
	},
	{
		Name: "long claim takes the fence of its extension",
		File: "claim_acquire.go",
		Old:  "claim.Fence = c.first.Fence",
		New:  "",

		Package: coordinator, Run: "TestExtensionDoesNotReviveClaimFromSnapshot",
	},
	{
		Name: "long claim takes a free key with its whole TTL",
		File: "claim_acquire.go",
		Old:  "c.moves && c.ttl <= maxOneStepTTL",
		New:  "c.moves",

		Package: coordinator, Run: "TestLateAcquireOfLongClaimLocksForLockerTTL",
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
		File: "claim_command.go",
		Old:  "func() bool { return false }",
		New:  "func() bool { return true }",

		Package: redlock, Run: "TestExtendClaimChangesNoOtherKey",
	},
	{
		Name: "claim extended after its grant has expired",
		File: "claim_acquire.go",
		Old:  "case err == nil && c.hasFirstKey():",
		New:  "case err == nil:",

		Package: redlock, Run: "TestClaimExtendedTooLateReturnsNoStaleFence",
	},
}
