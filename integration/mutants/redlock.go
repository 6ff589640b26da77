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
		Name: "Redlock restores the token during a release",
		Edits: []Edit{
			{
				File: "redlock/token.go",
				Old:  "if r.leaseEnded() {",
				New:  "if q == nil {",
			},
			{
				File: "redlock/token.go",
				Old:  "if t.ended != nil || t.inFlight[i] > 0 {",
				New:  "if t.inFlight[i] > 0 {",
			},
		},

		Package: redlock, Run: "TestRestoreSkippedAfterRelease",
	},
	{
		Name: "Redlock restores the token after a release",
		File: "redlock/token.go",
		Old:  "if r.leaseEnded() {",
		New:  "if q == nil {",

		Package: redlock, Run: "TestRestoreSkippedOnceLeaseHasEnded",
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
		Name: "Redlock does not roll back a failed vote",
		File: "redlock/acquire.go",
		Old:  "\tif maybe == 0 {\n",
		New:  "\tif maybe <= q.all {\n",

		Package: redlock, Run: "TestRollbackAfterSilentMajority",
	},
	{
		Name: "Redlock rolls back without waiting for votes in flight",
		File: "redlock/token.go",
		Old:  "\t\t\t\twaits.add(i)\n",
		New:  "",

		Package: redlock, Run: "TestRollbackDeletesLateGrant",
	},
	{
		Name: "Redlock rollback ignores votes in doubt",
		File: "redlock/token.go",
		Old:  "\tif unknown {\n\t\tended.markInDoubt(i, until)\n\t}\n",
		New:  "",

		Package: redlock, Run: "TestRollbackDeletesLateGrant",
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
		Name: "Redlock reports an in-doubt release as a loss",
		File: "redlock/release.go",
		Old:  "v.undecided(ctx)",
		New:  "v.noQuorum()",

		Package: redlock, Run: "TestReleaseOnMinorityIsErrUnknown",
	},
	{
		Name: "Redlock reports a refused release as in doubt",
		File: "redlock/release.go",
		Old:  "v.noQuorum()",
		New:  "v.undecided(ctx)",

		Package: redlock, Run: "TestReleaseReportsLossAfterRefusal",
	},
	{
		Name: "Redlock decides a refused release before all nodes reply",
		File: "redlock/vote.go",
		Old:  "case v.op == opRelease && v.refusedForNow() && v.pending != 0:",
		New:  "case v.op == opRelease && v.refusedForNow() && v.pending > v.q.all:",

		Package: redlock, Run: "TestReleaseReportsLossAfterRefusal",
	},
	{
		Name: "Redlock finishes a refused release in the background",
		File: "redlock/release.go",
		Old:  "q.reopen(v)",
		New:  "for i := range q.nodes {\n\t\t\tv.ensureReleased(i, v.noQuorum())\n\t\t}",

		Package: redlock, Run: "TestReleaseRefusedIsLeftToCaller",
	},
	{
		Name: "Redlock ignores late votes after a refused release",
		File: "redlock/release.go",
		Old:  "\t\tq.reopen(v)\n",
		New:  "",

		Package: redlock, Run: "TestInDoubtAcquireDeletedAfterRefusedRelease",
	},
	{
		Name: "Redlock matches ErrNoQuorum in a context cause",
		File: "redlock/redlock.go",
		Old:  "ErrNoQuorum = errwrap.Sentinel(",
		New:  "ErrNoQuorum = errors.New(",

		Package: redlock, Run: "TestContextCauseDoesNotMatchQuorumErrors",
	},
	{
		Name: "Redlock does not log a hook panic on one node",
		File: "watchdog.go",
		Old:  "cmp.Or(err, reply.Partial)",
		New:  "err",

		Package: redlock, Run: "TestHookPanicOnOneNodeIsLogged",
	},
	{
		Name: "Redlock treats its own votes as another holder's",
		File: "redlock/vote.go",
		Old:  `if reply.Holder != "" && slices.Contains(v.rollbacks, reply.Holder) {`,
		New:  `if reply.Holder == "?" && slices.Contains(v.rollbacks, reply.Holder) {`,

		Package: redlock, Run: "TestPendingRollbackIsNotErrHeld",
	},
	{
		Name: "Redlock rolls back before a slow free node replies",
		File: "redlock/vote.go",
		Old:  "latency, known := v.q.slowest(v.pending)",
		New:  "latency, known := time.Duration(0), true",

		Package: redlock, Run: "TestVoteWaitsForDistantFreeNode",
	},
	{
		Name: "Redlock does not roll back a vote after a proxy error",
		File: "internal/transport/class.go",
		Old:  `return Unknown, ""`,
		New:  `return Permanent, ""`,

		Package: redlock, Run: "TestRollbackAfterProxyError",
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
		Name: "Redlock queue stalls behind a stale key on one node",
		File: "redlock/queue.go",
		Old:  "same := l.holder == holder && holder != \"\"\n",
		New:  "same := l.holder == \"?\"\n",

		Package: redlock, Run: "TestQueueBypassesStaleKey",
	},
	{
		Name: "Redlock waiter stays in a queue that the holder does not serve",
		File: "redlock/queue.go",
		Old:  "Deaf: deaf,",
		New:  "Deaf: deaf && false,",

		Package: redlock, Run: "TestQueueOnOtherNodeIsNotStarved", Racing: true,
	},
	{
		Name: "Redlock queue head gives up while a release is in flight",
		File: "redlock/queue.go",
		Old:  "errors.Is(err, driver.ErrHeld) || errors.Is(err, ErrSplit)",
		New:  "errors.Is(err, driver.ErrHeld)",

		Package: redlock, Run: "TestQueueHeadRetriesWhileReleaseInFlight",
	},
	{
		Name: "Redlock treats a node that refuses one key as unresponsive",
		File: "redlock/quorum.go",
		Old:  "case !errors.Is(err, driver.ErrUnknown) && errors.As(err, new(redis.Error)):",
		New:  "case false && errors.As(err, new(redis.Error)):",

		Package: redlock, Run: "TestQueueEntrySurvivesWrongTypeOnOtherKey",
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
		Name: "Redlock applies a refused enqueue to every key",
		Edits: []Edit{
			{
				File: "redlock/queue.go",
				Old:  "noQueue.Add(r.key.Lock,",
				New:  `noQueue.Add("",`,
			},
			{
				File: "redlock/quorum.go",
				Old:  "noQueue.Has(key.Lock)",
				New:  `noQueue.Has("")`,
			},
		},

		Package: redlock, Run: "TestRefusedEnqueueAffectsOnlyItsKey",
	},
	{
		Name: "Redlock queues on a slow node",
		File: "redlock/survey.go",
		Old:  "\t\t\trank[i] = -1\n",
		New:  "\t\t\trank[i] = v.responses[i].reply.waiting\n",

		Package: redlock, Run: "TestContendedRunsAtSpeedOfQuorum/far_node_first", Racing: true,
	},
	{
		Name: "Redlock queue stays on a node that has become slow",
		File: "redlock/survey.go",
		Old:  "\t\t\tnodes.add(i)\n\t\t}\n\t}\n\treturn nodes\n}",
		New:  "\t\t\tnodes.add(i)\n\t\t}\n\t}\n\treturn 0\n}",

		Package: redlock, Run: "TestContendedRunsAtSpeedOfQuorum/first_node_becomes_less_far", Racing: true,
	},
	{
		Name: "Redlock queue begins on the first node of the list",
		File: "redlock/survey.go",
		Old:  "cmp.Compare(q.ids.names[i], q.ids.names[j])",
		New:  "0",

		Package: redlock, Run: "TestQueueSharedDespiteOrderAndAddresses",
	},
	{
		Name: "Redlock waiter ignores the others' queue",
		File: "redlock/survey.go",
		Old:  "rank[i] = v.responses[i].reply.waiting",
		New:  "rank[i] = 0",

		Package: redlock, Run: "TestQueueSharedDespiteOrderAndAddresses",
	},
	{
		Name: "slow node decides between competing votes",
		File: "redlock/vote.go",
		Old:  " && v.racing()",
		New:  " && false",

		Package: redlock, Run: "TestSplitVoteDoesNotWaitForFarNode",
	},
	{
		Name: "Redlock abandons a contested vote before a quorum replies",
		File: "redlock/count.go",
		Old:  "c.yes != 0 && c.quorumReplied()",
		New:  "c.yes != 0",

		Package: redlock, Run: "TestTryAcquireAwaitsQuorumInContestedVote",
	},
	{
		Name: "Redlock reports no quorum while the last live node is pending",
		File: "redlock/vote.go",
		Old:  " || v.mayBeSplit()",
		New:  "",

		Package: redlock, Run: "TestTryAcquireAwaitsQuorumInContestedVote",
	},
	{
		Name: "stale key taken for a competing vote",
		File: "redlock/vote.go",
		Old:  "return v.req.afterRelease",
		New:  "return true",

		Package: redlock, Run: "TestVoteWaitsForDistantFreeNode",
	},
	{
		Name: "one node's refusal makes subscribing unsupported",
		File: "redlock/subscribe.go",
		Old:  "errwrap.Hide(all, errors.ErrUnsupported)",
		New:  "errwrap.Hide(all)",

		Package: redlock, Run: "TestSubscribeUnsupportedOnlyIfAllNodesRefuse",
	},
	{
		Name: "Redlock waiter polls when every queue is refused",
		File: "redlock/queue.go",
		Old:  "refusal != nil {",
		New:  "refusal != nil && false {",

		Package: redlock, Run: "TestAcquireSubscribesToReleasesWhenEveryQueueIsRefused",
	},
	{
		Name: "Redlock waiter keeps heading for a queue that it cannot join",
		File: "redlock/survey.go",
		Old:  " && !q.nodes[nodes[0]].noGrants.Has(key.Lock)",
		New:  "",

		Package: redlock, Run: "TestAcquireLimitsCommandsWhenLongestQueueIsDenied",
	},
	{
		Name: "Redlock queue grants a whole TTL",
		File: "redlock/op.go",
		Old:  "min(r.ttl, maxQueuedTTL)",
		New:  "r.ttl",

		Package: redlock, Run: "TestQueueGrantToSilentWaiterIsShort",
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
}
