package mutants

// redlockMutants cover locking on a quorum of nodes.
var redlockMutants = []Mutant{
	{
		Name: "Redlock has no drift allowance",
		File: "internal/lease/instant.go",
		Old:  "return ttl/100 + 2*time.Millisecond",
		New:  "return 0 * ttl",

		Package: redlock, Run: "TestLeaseEndsBeforeFastClocksExpireKey",
	},
	{
		Name: "Redlock reservation rolls back a lease that is already released",
		File: "redlock/renew.go",
		Old:  " && !r.leaseEnded()",
		New:  "",

		Package: redlock, Run: "TestReserveSkipsRollbackAfterRelease",
	},
	{
		Name: "Redlock renewal counts nodes where it restored the token",
		File: "redlock/renew.go",
		Old:  "\t\tif len(rs) == 1 &&",
		New: "\t\tif errors.Is(err, driver.ErrLost) {\n" +
			"\t\t\tr := b.rs[k]\n" +
			"\t\t\tr.wantHolder, r.fence, r.limit = true, driver.FenceOff, nodeTimeout(r.ttl)\n" +
			"\t\t\tif _, e := acquire(n.Store, limited, r); e == nil {\n" +
			"\t\t\t\terr = nil\n" +
			"\t\t\t}\n" +
			"\t\t}\n" +
			"\t\tif len(rs) == 1 &&",

		Package: redlock, Run: "TestRestoreDoesNotCountTowardQuorum",
	},
	{
		Name: "Redlock writes a fence back without checking the token",
		File: "lua/prolong.lua",
		Old:  "if not is_held_by(value, token) then",
		New: "if counter_key and fence_count == '0' then\n" +
			"  redis.call('SET', counter_key, highest_fence)\n" +
			"  return {0, highest_fence}\n" +
			"end\n" +
			"if not is_held_by(value, token) then",

		Package: redlock, Run: "TestFenceUniqueAfterSlowWriteBackOnMiniredis",
	},
	{
		Name: "Redlock restores the token over another holder's",
		Edits: []Edit{
			{
				File: "redlock/token.go",
				Old:  "r.limit = nodeTimeout(r.ttl)",
				New:  "r.limit, r.unanswered = nodeTimeout(r.ttl), -1",
			},
			{
				File: "internal/redisstore/acquire.go",
				Old:  `return r.From != "" || r.Resent || r.WantHolder || r.Fence != driver.FenceOff`,
				New:  "return r.Unanswered >= 0 && (r.Resent || r.WantHolder || r.Fence != driver.FenceOff)",
			},
			{
				File: "internal/redisstore/acquire.go",
				Old:  "\"nx\")...)\n",
				New: "\"nx\")...)\n" +
					"\tif r.Unanswered < 0 {\n" +
					"\t\tm.cmd = *redis.NewStatusCmd(ctx, m.args[:5]...)\n" +
					"\t}\n",
			},
		},

		Package: redlock, Run: "TestRestoreAfterDataLoss",
	},
	{
		Name: "Redlock reuses a rolled-back token in the next attempt",
		File: "internal/coordinator/token.go",
		Old:  "case outcomeSpent:\n\t\t*t = token{}",
		New:  "case outcomeSpent:\n\t\t*t = token{value: t.value}",

		Package: redlock, Run: "TestAcquireNeverReusesRolledBackToken",
	},
	{
		Name: "Redlock reuses a rolled-back token in the next vote",
		File: "redlock/acquire.go",
		Old:  "= schema.NewToken()\n\t\tr.wantHolder = true",
		New:  "= r.token + schema.NewToken()[:0]\n\t\tr.wantHolder = true",

		Package: redlock, Run: "TestAcquireNeverReusesRolledBackToken",
	},
	{
		Name: "Redlock counts a node twice",
		File: "redlock/identity.go",
		Old:  "if others := q.ids.suspects(i, v.yes); others != 0 {",
		New:  "if others := q.ids.suspects(i, v.yes); others == q.all {",

		Package: redlock, Run: "TestDuplicateNodeFailsAcquire",
	},
	{
		Name: "Redlock treats a queue grant on one node as a quorum",
		File: "redlock/queue.go",
		Old:  "g.Lasts = 0\n",
		New:  "g.Lasts += 0\n",

		Package: redlock, Run: "TestAcquireFromQueueSetsWholeTTLOnEveryNode",
	},
	{
		Name: "Redlock frees a broken lock before its holder releases",
		File: "redlock/renew.go",
		Old:  "errors.Is(err, driver.ErrLost) && !errors.Is(err, driver.ErrBroken) &&",
		New:  "errors.Is(err, driver.ErrLost) &&",

		Package: redlock,
		Run:     "TestConformanceOnMiniredis/Break_frees_the_lock_when_its_holder_releases",
	},
	{
		Name: "Redlock's lease counts from the end of its vote",
		File: "redlock/acquire.go",
		Old:  "reply.Sent = admitted",
		New:  "reply.Sent = admitted.Add(time.Since(admitted))",

		Package: clienttest, Run: "TestRedlockDeadlineCountsFromVoteInBurst",
	},
}
