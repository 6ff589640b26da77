// Package mutants is a table of broken variants of the library. Each leaves out one rule that the promise depends on, by
// the smallest edit that a hurried change could make; a test of the library is named for each that fails on it.
package mutants

// Mutant is a broken variant, and the test that catches it.
type Mutant struct {
	Name string // what is wrong with it

	// The edit. Old occurs exactly once in the File, whose path begins at the root of the library's module.
	File, Old, New string
	Edits          []Edit // the edits, where it takes several: instead of the above

	Package string // of the test
	Run     string // the test, or one of its subtests with the names joined by slashes
}

// Edit is the replacement of a part of a file that occurs there once.
type Edit struct{ File, Old, New string }

// All returns the edits of m.
func (m *Mutant) All() []Edit {
	if len(m.Edits) > 0 {
		return m.Edits
	}
	return []Edit{{m.File, m.Old, m.New}}
}

const (
	root    = "."
	redlock = "./redlock"
	calls   = "./internal/transport"
	clients = "./internal/clienttest"
	contend = "./internal/coordinator"
	room    = "./internal/coordinator"
	lease   = "./internal/lease"
	places  = "./semaphore"
)

// onMini begins the name of a test of the conformance suite.
const onMini = "TestConformanceOnMiniredisInVirtualTime/ContextTimeoutEnabled=false/"

// All is every mutant.
var All = []Mutant{
	// Switchovers and slot migrations.
	{
		Name: "grant revoked when the publish count is 0",
		File: "scripts.go",
		Old:  "local publish = subscribed(channel)\n    if publish then",
		New:  "local publish = subscribed(channel) or 'PUBLISH'\n    if say(channel, token .. ' +' .. lasts .. ' 0') ~= 0 then",

		Package: root, Run: "TestReleasePublishesOnlyFinalGrant",
	},
	{
		Name: "grant to a waiter without a subscriber",
		File: "scripts.go",
		Old:  "local publish = subscribed(channel)\n    if publish then",
		New:  "local publish = subscribed(channel) or 'PUBLISH'\n    if publish then",

		Package: room, Run: "TestReleaseSkipsUncountedWaiter",
	},
	{
		Name: "grant of an earlier version trusted without confirmation",
		File: "internal/redisstore/queue.go",
		Old:  "if !strings.HasPrefix(ms, \"+\") {",
		New:  "if false {",

		Package: room, Run: "TestAcquireConfirmsGrantNotMarkedFinal",
	},
	{
		Name: "subscription left on the demoted primary",
		File: "internal/redisstore/acquire.go",
		Old:  "\t\t\ts.hub.Reconnect(keys.Channel(r.Key.Lock, s.id))\n",
		New:  "",

		Package: room, Run: "TestAcquireMovesSubscriptionToNewPrimary",
	},
	{
		Name: "subscriber reconnects without a rate limit",
		File: "internal/pubsub/pubsub.go",
		Old:  ">= minAge {",
		New:  ">= 0 {",

		Package: room, Run: "TestAcquireLimitsReconnectsThatDoNotHelp",
	},
	{
		Name: "queued token used outside the queue",
		File: "internal/redisstore/acquire.go",
		Old:  "return abandonEntry(reply.Place, err)",
		New:  "r.Resent, r.WantHolder = true, true\n\t\treturn s.acquireByScript(ctx, r)",

		Package: room, Run: "TestSemaphoreKeepsPermitTakenDuringMigration",
	},
	{
		Name: "grant to an unreachable queue entry not rolled back",
		File: "internal/coordinator/attempt.go",
		Old:  "reply.Place)\n\t\ta.giveBack()",
		New:  "reply.Place)",

		Package: room, Run: "TestAcquireIgnoresGrantFromBeforeMigration",
	},

	// Duplicates, probes and refusals in the queue.
	{
		Name: "grant trusted after a gap between checks",
		File: "internal/coordinator/attempt.go",
		Old:  "case a.gap >= g.Lasts-lease.Drift(g.Lasts):",
		New:  "case false:",

		Package: room, Run: "TestAcquireIgnoresExpiredGrantAfterDuplicate",
	},
	{
		Name: "grant to a token that holds a permit",
		File: "semaphore/places.go",
		Old:  "until not entry or not find(entry)",
		New:  "until true",

		Package: room, Run: "TestSemaphoreGrantsDuplicateEntryOnce",
	},
	{
		Name: "subscriber probe delivered to waiters",
		File: "internal/redisstore/queue.go",
		Old:  "if text != probe {",
		New:  "if true {",

		Package: room, Run: "TestAttendDropsProbes",
	},
	{
		Name: "queued waiter forgets a refusal",
		File: "internal/redisstore/acquire.go",
		Old:  "\t\ts.bypassQueue(r.Key.Lock, err)\n",
		New:  "",

		Package: room, Run: "TestAcquireLeavesQueueWhenCheckIsRefused",
	},

	// Deleting.
	{
		Name: "bare DEL",
		File: "scripts.go",
		Old:  "if mine or broken() then\n  local first",
		New:  "if true then\n  local first",

		Package: room, Run: "TestReleaseDelayedDeleteKeepsNextLease",
	},

	// Around the caller and the client.
	{
		Name: "release that is stopped by a context linked to the one that it ends",
		File: "internal/coordinator/retry.go",
		Old:  "if time.Since(began) < linked {",
		New:  "if time.Since(began) < 0 {",

		Package: room, Run: "TestReleaseWithLinkedContext",
	},
	{
		Name: "another's turn after an early release that nobody confirmed, told by nobody",
		File: "internal/lease/end.go",
		Old:  "l.deletes.done && !l.deletes.late {",
		New:  "l.deletes.done {",

		Package: room, Run: "TestDoReportsLossAfterUnconfirmedEarlyRelease",
	},
	{
		Name: "lease that counts the wait for a connection",
		File: "internal/lease/moment.go",
		Old:  "\tif !sent.IsZero() {\n\t\tm.Time = sent",
		New:  "\tif sent.IsZero() {\n\t\tm.Time = sent",

		Package: lease, Run: "TestDeadlineCountsFromCommandWrite",
	},
	{
		Name: "new work under a lock that is over",
		File: "lock.go",
		Old:  "_ = lk.grant.Check() // ends",
		New:  "// ends",

		Package: lease, Run: "TestTryDoFailsUnderExpiredLock",
	},
	{
		Name: "caller's context that is called with a mutex locked",
		File: "internal/lease/lease.go",
		Old:  "\tl.over = l.holder\n",
		New:  "\tif l.holder.cancel != nil {\n\t\tl.holder.cancel(l.holder.cause)\n\t}\n",

		Package: lease, Run: "TestDoCallsParentContextWithoutMutexHeld",
	},
	{
		Name: "fences reserved for waiters of a lock that a retry has found",
		File: "internal/coordinator/attempt.go",
		Old:  "if !reply.AlreadyOurs {",
		New:  "if reply.AlreadyOurs || !reply.AlreadyOurs {",

		Package: root, Run: "TestFenceNotLoweredByRetryWithWaiters",
	},
	{
		Name: "name that WithMinHold could not keep, without a word",
		File: "internal/coordinator/release.go",
		Old:  "LastsUntil()) {\n\t\t\t\tsayNotKept(g)",
		New:  "LastsUntil()) {\n\t\t\t\t_ = sayNotKept",

		Package: room, Run: "TestMinHoldLogsLateRelease",
	},
	{
		Name: "log handler that holds up clean-ups",
		File: "internal/coordinator/release.go",
		Old:  "go logs.Warn(g.Logger, \"lock: lost\"",
		New:  "logs.Warn(g.Logger, \"lock: lost\"",

		Package: clients, Run: "TestCleanupContinuesWhileLogHandlerBlocks",
	},
	{
		Name: "command whose arguments a hook has replaced, taken for unsent",
		File: "internal/transport/message.go",
		Old:  "case slices.Contains(args, any(&m.marker)) ||",
		New:  "case len(args) > 0 || slices.Contains(args, any(&m.marker)) ||",

		Package: clients, Run: "TestLostReplyWithHookThatReplacesArguments",
	},
	{
		Name: "one who leaves a pipeline and breaks it",
		File: "internal/transport/message.go",
		Old:  "\tcase m.marker.state.Load() == withdrawn:\n\t\treturn withdrawnArgs\n\tcase slices",
		New:  "\tcase slices",

		Package: calls, Run: "TestBatchPartlyWithdrawn",
	},
	{
		Name: "retry that does not probe the pool",
		File: "internal/transport/client.go",
		Old:  "if c.probe(probeCtx, m, mainPool); probeCtx.Err() != nil {",
		New:  "if probeCtx.Err() != nil {",

		Package: clients, Run: "TestLeaseSurvivesHalfOpenClusterAndWrapperConnections",
	},
	{
		Name: "end of another's dial, told as the caller's",
		File: "internal/transport/result.go",
		Old:  "if !Over(b.ctx) && isContextError",
		New:  "if Over(b.ctx) && isContextError",

		Package: clients, Run: "TestTryAcquireHidesContextErrorOfEarlierDial",
	},
	{
		Name: "separate clients, taken for clones",
		File: "internal/transport/options.go",
		Old:  "\t\tidentical(x.Dialer, y.Dialer) &&\n",
		New:  "",

		Package: calls, Run: "TestSharesPoolOnlyWithClones",
	},

	// The deadline and the alarm.
	{
		Name: "deadline from the reply of the acquire",
		File: "internal/coordinator/attempt.go",
		Old:  "sent = sent.OrAt(reply.Sent)",
		New:  "sent = lease.Now()",

		Package: root, Run: "TestDeadlineCountsFromAcquireSend",
	},
	{
		Name: "deadline from the reply of a renewal",
		File: "watchdog.go",
		Old:  "l.Renewed(sent.OrAt(reply.Sent), rs[i].TTL, err)",
		New:  "l.Renewed(lease.Now(), rs[i].TTL, err)",

		Package: root, Run: "TestDeadlineCountsFromRenewalSend",
	},
	{
		Name: "deadline from the reply of Extend",
		File: "watchdog.go",
		Old:  "return l.Confirm(sent.OrAt(reply.Sent), r.TTL)",
		New:  "_, sent = reply, lease.Now()\n\t\t\treturn l.Confirm(sent, r.TTL)",

		Package: root, Run: "TestDeadlineCountsFromAcquireSend",
	},
	{
		Name: "deadline from a retry that found its own token, without a raised TTL",
		File: "scripts.go",
		Old:  "if value then\n  if redis.call('PTTL', KEYS[1]) < tonumber(ARGV[2]) then\n    redis.call('PEXPIRE', KEYS[1], ARGV[2])\n  end\nend\n",
		New:  "",

		Package: contend, Run: "TestDeadlinePrecedesKeyExpiryAfterLateRetry",
	},
	{
		Name: "no drift allowance",
		File: "internal/lease/moment.go",
		Old:  "return ttl/100 + 2*time.Millisecond",
		New:  "return 0 * ttl",

		Package: root, Run: "TestDeadlineCountsFromAcquireSend",
	},
	{
		Name: "alarm that waits for the renewal call",
		Edits: []Edit{
			{
				"internal/lease/renewal.go",
				"l.planLocked(at.Add(l.lasts / againAfter))\n",
				"l.planLocked(at.Add(l.lasts / againAfter))\n\tl.watch.Alarms.Remove(&l.alarm) // the answer sets it again\n",
			},
			{
				"internal/lease/renewal.go",
				"\tl.failure = foreign.Background(err)\n",
				"\tl.failure = foreign.Background(err)\n\tl.watch.Alarms.Put(&l.alarm, l.deadline)\n",
			},
		},

		Package: root, Run: "TestExpiryCancelsHolderBeforeNextGrant",
	},
	{
		Name: "alarm that only the next renewal raises",
		Edits: []Edit{
			{
				"internal/lease/lease.go",
				"found the deadline passed\n\t\tl.watch.Alarms.Put(&l.alarm, l.deadline)\n",
				"found the deadline passed\n",
			},
			{
				"internal/lease/renewal.go",
				"\t\tl.watch.Alarms.Put(&l.alarm, d)\n",
				"",
			},
		},

		Package: root, Run: "TestExpiryCancelsHolderBeforeNextGrant",
	},
	{
		Name: "Valid that waits for the alarm",
		File: "internal/lease/grant.go",
		Old:  "\tg.Lease.checkLocked(suspended)\n\treturn g.ended\n",
		New:  "\t_ = suspended\n\treturn g.ended\n",

		Package: lease, Run: "TestSuspensionExpiresLease",
	},

	{
		Name: "release that counts no suspension, where Valid does",
		File: "internal/lease/grant.go",
		Old:  "\tg.Lease.checkLocked(suspended)\n\tif first = g.ended == nil; first {",
		New:  "\t_ = suspended\n\tg.Lease.checkAnsweredLocked()\n\tif first = g.ended == nil; first {",

		Package: room, Run: "TestLossReportedConsistentlyInAnyCallOrder",
	},

	// What is told.
	{
		Name: "cause of a context, taken for the client's word",
		File: "internal/transport/result.go",
		Old:  "case saysWhy(sendCtx, err) || saysWhy(b.ctx, err):",
		New:  "case alone != alone:",

		Package: calls, Run: "TestClassifyIgnoresContextCause",
	},
	{
		Name: "loss of another lock, taken for this one's",
		File: "internal/errwrap/errwrap.go",
		Old:  "\treturn !ours && errors.Is(o.err, target)\n",
		New:  "\treturn (ours || !ours) && errors.Is(o.err, target)\n",

		Package: contend, Run: "TestContextOfLostLockDoesNotMarkOtherLost",
	},
	{
		Name: "loss that Do hides behind fn's error",
		File: "errors.go",
		Old:  "\treturn cause == error((*ending)(lk.grant)) && errors.Is(err, cause) && errors.Is(err, ErrLost)\n",
		New:  "\treturn errors.Is(err, cause)\n",

		Package: room, Run: "TestDoReportsLossAfterContextEnded",
	},
	{
		Name: "early release that nobody has confirmed, and work that goes on",
		File: "lock.go",
		Old:  "\tcase wentOn:\n\t\treleased =",
		New:  "\tcase wentOn && released == ErrLost:\n\t\treleased =",

		Package: room, Run: "TestDoReportsLossAfterContextEnded",
	},
	{
		Name: "release that is stopped by the context that it ends",
		File: "lock.go",
		Old:  "case ctx.Done() != nil && slices.ContainsFunc(all, mayEndIt):",
		New:  "case ctx.Done() != nil && slices.ContainsFunc(all, mayEndIt) && outlives:",

		Package: room, Run: "TestReleaseWithLockContext",
	},
	{
		Name: "key that is gone, told as released after a delete that was refused",
		File: "internal/lease/end.go",
		Old:  "\tcase errors.Is(answer, driver.ErrUnknown):\n\t\tl.deletes.unknown = true\n",
		New:  "\tdefault:\n\t\tl.deletes.unknown = true\n",

		Package: room, Run: "TestReleaseReportsLossAfterRefusedAttempt",
	},
	{
		Name: "what the background learns of a release, thrown away",
		File: "internal/lease/end.go",
		Old:  "l.deletes.done, l.deletes.confirmed = true, answer == nil",
		New:  "l.deletes.confirmed = answer == nil",

		Package: room, Run: "TestReleaseReportsLossAfterRefusedAttempt",
	},
	{
		Name: "loss that a release has found, and only it tells",
		File: "internal/lease/end.go",
		Old:  "\t\tg.ended, l.ended = errGone, errGone\n",
		New:  "",

		Package: room, Run: "TestLossReportedConsistentlyInAnyCallOrder",
	},
	{
		Name: "waiter's error with the end of another's context",
		File: "internal/coordinator/wait.go",
		Old:  "\tcase err == nil || !panicked && !errors.Is(err, ctx.Err()):\n",
		New:  "\tcase err == nil || !panicked:\n",

		Package: contend, Run: "TestAcquireHidesContextErrorOfOtherWaiter",
	},
	{
		Name: "stand-back that is longer than WithMaxWait",
		File: "internal/coordinator/coordinator.go",
		Old:  "ok && !t.notBefore.Before(d) {",
		New:  "ok && t.notBefore.Equal(d) {",

		Package: contend, Run: "TestAcquireAttemptsOnceWhenMaxWaitShorterThanYield",
	},

	// What callers' hooks and handlers do.
	{
		Name: "second send with the arguments of the first",
		File: "internal/transport/script.go",
		Old: `	for byText := unanswered > 0; ; byText = true {
		m := new(scriptCall)
		name, script := s.Command(byText)
		m.cmd = *redis.NewCmd(ctx, fill(&m.Message, append(m.args[:0], name, script))...)
`,
		New: `	var args []any
	for byText := unanswered > 0; ; byText = true {
		m := new(scriptCall)
		name, script := s.Command(byText)
		if args == nil {
			args = fill(&m.Message, append(m.args[:0], name, script))
		}
		args[0], args[1] = name, by
		m.cmd = *redis.NewCmd(ctx, args...)
`,

		Package: clients, Run: "TestHookRewritesArgumentsOnce",
	},
	{
		Name: "hook's context that never ends",
		File: "internal/transport/context.go",
		Old:  "shared := c.deadline.get()",
		New:  "shared := context.WithoutCancel(ctx)",

		Package: clients, Run: "TestHookContextFollowsContextContract",
	},
	{
		Name: "command that was not sent, told as unknown",
		File: "internal/transport/result.go",
		Old:  "classify(err, !m.withdraw(), alone)",
		New:  "classify(err, true, alone)",

		Package: clients, Run: "TestTryAcquireOneFaultSameErrorOnEveryClient",
	},
	{
		Name: "proxy's error, taken for Redis's",
		File: "internal/transport/class.go",
		Old:  "return Unknown, \"\"",
		New:  "return Never, \"\"",

		Package: clients, Run: "TestTryAcquireOneFaultSameErrorOnEveryClient",
	},
	{
		Name: "code of Redis's, believed without the text that follows it",
		File: "internal/transport/class.go",
		Old:  "`BUSY (Redis|Valkey) is busy running a (script|module command)`",
		New:  "`BUSY `",

		Package: calls, Run: "TestClassifyReplyTrustsOnlyKnownRefusals",
	},
	{
		Name: "text of Redis's, believed behind a proxy's",
		File: "internal/transport/class.go",
		Old:  "regexp.MustCompile(\"^(?:\"+r.text+\")\")",
		New:  "regexp.MustCompile(r.text)",

		Package: calls, Run: "TestClassifyReplyTrustsOnlyKnownRefusals",
	},
	{
		Name: "error in a script of Redis 6, not understood",
		File: "internal/transport/class.go",
		Old:  "front.FindString(text)",
		New:  "front.FindString(text[:min(len(\"ERR \"), len(text))])",

		Package: calls, Run: "TestClassifyReplyTrustsOnlyKnownRefusals",
	},
	{
		Name: "hook's panic, taken for a command that had no effect",
		File: "internal/transport/result.go",
		Old:  "\treturn &Failure{Class: class,",
		New:  "\tif res.panicked != nil {\n\t\tclass = NotDone\n\t}\n\treturn &Failure{Class: class,",

		Package: clients, Run: "TestHookPanicDuringFirstAttempt",
	},
	{
		Name: "hook that ends the goroutine, taken for a command that had no effect",
		File: "internal/coordinator/attempt.go",
		Old:  "if !returned {",
		New:  "if false && !returned {",

		Package: clients, Run: "TestHookGoexitLeavesNoKeys",
	},
	{
		Name: "cached clone that misses later hooks",
		File: "internal/transport/options.go",
		Old:  "\treturn client\n",
		New:  "\treturn client.WithTimeout(Limit)\n",

		Package: calls, Run: "TestProcessRunsAllHooks",
	},
	{
		Name: "end of a release's own budget, told as that of the caller's context",
		File: "lock.go",
		Old:  "told = foreign.WithContext(ctx, foreign.Background(told))",
		New:  "told = foreign.WithContext(ctx, told)",

		Package: room, Run: "TestReleaseTimeoutIsNotContextError",
	},
	{
		Name: "renewals without an answer, repeated over the pool only",
		File: "internal/lease/renewal.go",
		Old:  "r.TTL, r.Unanswered = l.ttlLocked(at), l.unanswered",
		New:  "r.TTL, r.Unanswered = l.ttlLocked(at), 0",

		Package: clients, Run: "TestLeaseSurvivesHalfOpenConnections",
	},
	{
		Name: "handshake that outlasts the limit",
		File: "internal/transport/client.go",
		Old:  "c.idleConns(pool) > 0",
		New:  "c.idleConns(pool) >= 0",

		Package: calls, Run: "TestProcessLimitCoversHandshake",
	},
	{
		Name: "waking over the key that a hook has rewritten",
		Edits: []Edit{
			{"scripts.go", "redis.pcall('SPUBLISH', ARGV[3], ARGV[2])", "redis.pcall('SPUBLISH', KEYS[1], ARGV[2])"},
			{"scripts.go", "redis.pcall('PUBLISH', ARGV[3], ARGV[2])", "redis.pcall('PUBLISH', KEYS[1], ARGV[2])"},
		},

		Package: clients, Run: "TestReleaseWakesUnqueuedWaitersWithPrefixHook",
	},
	{
		Name: "pipeline in the context of one of its callers",
		File: "internal/transport/batch.go",
		Old:  "if len(bt.requests) == 1 {",
		New:  "if len(bt.requests) > 0 {",

		Package: clients, Run: "TestHookSeesCorrectCallerAndArguments",
	},
	{
		Name: "credentials that rotate, taken for wrong for good",
		File: "internal/transport/result.go",
		Old:  "if b.retryAuth && hasCode(",
		New:  "if b.retryAuth && !b.retryAuth && hasCode(",

		Package: clients, Run: "TestAcquireRetriesStaleProvidedCredentials",
	},
	{
		Name: "plain client at a cluster that asks on and on",
		File: "internal/redisstore/store.go",
		Old:  "if call.HasCode(err, \"MOVED\") && !client.Follows() {",
		New:  "if call.HasCode(err, \"MOVED\") && client.Follows() {",

		Package: clients, Run: "TestAcquireReportsPlainClientOnClusterNode",
	},
	{
		Name: "timer that outlives the last lease",
		File: "internal/sched/timer.go",
		Old:  "if len(q.entries) == 0 && q.set {",
		New:  "if len(q.entries) == 0 && !q.set {",

		Package: root, Run: "TestLockerIsCollectedWhenIdle",
	},
	{
		Name: "wrapper of a client, taken for a client of one server",
		File: "internal/redisstore/store.go",
		Old:  "pubsub.New(call.Inner(rdb))",
		New:  "pubsub.New(rdb)",

		Package: clients, Run: "TestReleaseWakesWaitersOnWrappedClusterClient",
	},
	{
		Name: "panic in the background that nobody hears of",
		File: "internal/observe/logs.go",
		Old:  "\tif !panicked {\n",
		New:  "\tif panicked || !panicked {\n",

		Package: clients, Run: "TestHookPanicInBackgroundIsLogged",
	},
	{
		Name: "waiter that fails without a word",
		File: "internal/coordinator/wait.go",
		Old:  "\ta.complain()\n",
		New:  "",

		Package: clients, Run: "TestAcquireLogsFailuresOncePerMinute",
	},
	{
		Name: "raise of a fence counter that lowers it",
		File: "fence.go",
		Old:  "if #last < #ARGV[1] or (#last == #ARGV[1] and last < ARGV[1]) then",
		New:  "if last < ARGV[1] then",

		Package: root, Run: "TestRaiseFenceAfterDataLoss",
	},
	{
		Name: "new connections for every try, over a slow network",
		File: "internal/transport/script.go",
		Old:  "if unanswered%2 == 1 {",
		New:  "if unanswered > 0 {",

		Package: calls, Run: "TestCommandRouteAlternates",
	},
	{
		Name: "log handler that is called before the turn is passed on",
		File: "internal/coordinator/release.go",
		Old:  "\t\tgo logs.Warn(g.Logger, \"lock: waiters are not told",
		New:  "\t\tlogs.Warn(g.Logger, \"lock: waiters are not told",

		Package: clients, Run: "TestLogHandlerMayLockBlockOrPanicOnPubSubDenial",
	},

	// Sending together.
	{
		Name: "command in a pipeline, told as certainly not sent",
		File: "internal/transport/batch.go",
		Old:  "\tif r.element == nil {\n\t\treturn false\n\t}\n",
		New:  "\tif r.element == nil {\n\t\treturn true\n\t}\n",

		Package: calls, Run: "TestBatchLostReplyIsUnknown",
	},
	{
		Name: "pipeline that is sent although all have left",
		Edits: []Edit{
			{"internal/transport/batch.go", "r.abandon(r.m)", "&Failure{Class: Unknown, err: r.reason()}"},
			{"internal/transport/batch.go", "\t\tbt.cancel()\n\t\tb.clearSlowLocked(bt)\n", "\t\tb.clearSlowLocked(bt)\n"},
		},

		Package: calls, Run: "TestBatchAbandonedDuringDial",
	},
	{
		Name: "pipeline without an answer that holds up all others",
		File: "internal/transport/batch.go",
		Old:  "time.AfterFunc(slowAfter, func",
		New:  "time.AfterFunc(time.Hour, func",

		Package: calls, Run: "TestBatchUnansweredDoesNotBlockQueue",
	},

	// Renewing.
	{
		Name: "renewal that ignores 0",
		File: "internal/lease/renewal.go",
		Old:  "\t\tl.Gone(err)\n",
		New:  "\t\tl.failed(sent, err)\n",

		Package: root, Run: "TestRenewRejectedIsImmediateLoss",
	},
	{
		Name: "renewal and Extend that shorten",
		File: "scripts.go",
		Old: "  if redis.call('PTTL', KEYS[1]) < tonumber(ARGV[2]) then\n    redis.call('PEXPIRE', KEYS[1], ARGV[2])\n  end\n" +
			"  return 1\n",
		New: "  redis.call('PEXPIRE', KEYS[1], ARGV[2])\n  return 1\n",

		Package: lease, Run: "TestExtendNotShortenedByDelayedRenewal",
	},
	{
		Name: "prolongation that shortens",
		File: "scripts.go",
		Old: "  if redis.call('PTTL', KEYS[1]) < tonumber(ARGV[2]) then\n    redis.call('PEXPIRE', KEYS[1], ARGV[2])\n  end\n" +
			"  local listeners",
		New: "  redis.call('PEXPIRE', KEYS[1], ARGV[2])\n  local listeners",

		Package: lease, Run: "TestExtendNotShortenedByDelayedReservation",
	},
	{
		Name: "acquire that shortens",
		File: "scripts.go",
		Old:  "if value then\n  if redis.call('PTTL', KEYS[1]) < tonumber(ARGV[2]) then",
		New:  "if value then\n  if true then",

		Package: lease, Run: "TestExtendNotShortenedByDelayedAcquire",
	},
	{
		Name: "deadline that moves back",
		File: "internal/lease/renewal.go",
		Old:  "d.After(l.deadline) {",
		New:  "!d.Equal(l.deadline) {",

		Package: lease, Run: "TestExtendNeverShortens",
	},

	// Fences.
	{
		Name: "counter outside the script, after the grant",
		Edits: []Edit{
			{"internal/redisstore/acquire.go", "if r.Fence != driver.FenceOff {\n\t\targs = append(args, 2,", "if r.Reserve < 0 {\n\t\targs = append(args, 2,"},
			{
				"internal/redisstore/acquire.go",
				"\treturn s.readByScript(reply, sent, err, &r)\n",
				`	fenced := r.Fence != driver.FenceOff
	r.Fence = driver.FenceOff
	got, err := s.readByScript(reply, sent, err, &r)
	if err == nil && fenced {
		raised := redis.NewIntCmd(ctx, "incrby", r.Key.Fence, r.Reserve+1)
		if err := s.outcome(s.client.Process(ctx, &call.Message{Cmder: raised}, r.Limit)); err != nil {
			return driver.AcquireReply{}, err
		}
		got.Fence = raised.Val()
	}
	return got, err
`,
			},
		},

		Package: root, Run: "TestAcquireFailsIfCounterCannotIncrease/miniredis",
	},
	{
		Name: "counter outside the script, before the grant",
		Edits: []Edit{
			{"internal/redisstore/acquire.go", "if r.Fence != driver.FenceOff {\n\t\targs = append(args, 2,", "if r.Reserve < 0 {\n\t\targs = append(args, 2,"},
			{
				"internal/redisstore/acquire.go",
				"\treply, sent, err := s.run(ctx, s.scripts.Acquire,",
				`	raised := redis.NewIntCmd(ctx, "incrby", r.Key.Fence, r.Reserve+1)
	if r.Fence != driver.FenceOff {
		if err := s.outcome(s.client.Process(ctx, &call.Message{Cmder: raised}, r.Limit)); err != nil {
			return driver.AcquireReply{}, err
		}
		r.Fence = driver.FenceOff
	}
	reply, sent, err := s.run(ctx, s.scripts.Acquire,`,
			},
			{
				"internal/redisstore/acquire.go",
				"\treturn s.readByScript(reply, sent, err, &r)\n",
				"\tgot, err := s.readByScript(reply, sent, err, &r)\n\tgot.Fence = raised.Val()\n\treturn got, err\n",
			},
		},

		Package: root, Run: "TestFenceIsAtomicWithGrant",
	},
	{
		Name: "SET before the counter",
		Edits: []Edit{
			{
				"scripts.go",
				"local fence = '0'\nif KEYS[2] then\n",
				"if not value then\n  redis.call('SET', KEYS[1], ARGV[1] .. ARGV[3], 'PX', ARGV[2])\nend\nlocal fence = '0'\nif KEYS[2] then\n",
			},
			{"scripts.go", "redis.call('SET', KEYS[1], ARGV[1] .. ARGV[3], 'PX', ARGV[2])\nreturn fence\n", "return fence\n"},
		},

		Package: root, Run: "TestAcquireFailsIfCounterCannotIncrease/miniredis",
	},

	// Tokens.
	{
		Name: "one token for two leases",
		File: "internal/coordinator/attempt.go",
		Old:  "\t\tr.Token = a.token(r.Key.Lock)\n",
		New:  "\t\tr.Token = a.ID\n",

		Package: room, Run: "TestReleaseDelayedDeleteKeepsNextLease",
	},
	{
		Name: "grant on a token that a delete was sent for",
		File: "internal/coordinator/coordinator.go",
		Old:  "if !r.queue.Pass(key, t) && t.attempt != nil {\n\t\tt.attempt.Close()\n\t}",
		New:  "if t.attempt != nil {\n\t\tt.attempt.Close()\n\t}\n\tr.queue.Pass(key, t)",

		Package: contend, Run: "TestAcquireInheritsAttemptOfCancelledHead",
	},
	{
		Name: "grant on a token that a delete was sent for, as the next is of another kind",
		File: "internal/coordinator/wait.go",
		Old:  "\t\tfresh := a.attempt(w)\n",
		New:  "\t\tfresh := a.attempt(w)\n\t\tfresh.request.Token = a.request.Token\n",

		Package: contend, Run: "TestAcquireDoesNotInheritIncompatibleAttempt",
	},
	{
		Name: "grant that came after its context had ended, told as another's lock",
		File: "internal/coordinator/attempt.go",
		Old:  "\t\ta.unsettled.Add()\n\t\ta.lastWord = nil // that another holds the lock is no longer true\n",
		New:  "\t\ta.unsettled.Add()\n",

		Package: room, Run: "TestAcquireLateGrantIsNotErrHeld",
	},
	{
		Name: "early release and a suspension, told by nobody",
		File: "internal/lease/end.go",
		Old:  "return time.Until(g.deadline) <= clock.AtMost()-l.suspended\n",
		New:  "return time.Until(g.deadline) <= 0\n",

		Package: lease, Run: "TestDoReportsSuspensionAfterEarlyRelease",
	},
	{
		Name: "ticket that is good for two",
		File: "scripts.go",
		Old:  "if from and (value == from or",
		New:  "if from and value and (true or",

		Package: clients, Run: "TestConformanceOnMiniredisInVirtualTime/ContextTimeoutEnabled=true/a_lock_goes_from_one_process_to_another",
	},
	{
		Name: "ticket that has run out, and takes a free lock",
		File: "scripts.go",
		Old:  "elseif not mine and (value or from) then",
		New:  "elseif not mine and value then",

		Package: clients, Run: "TestConformanceOnMiniredisInVirtualTime/ContextTimeoutEnabled=true/a_lock_goes_from_one_process_to_another",
	},
	{
		Name: "work that is done once, whose end is told to nobody",
		File: "internal/coordinator/wait.go",
		Old:  "a.want.Once && errors.Is(err, driver.ErrDone)",
		New:  "false",

		Package: clients, Run: "TestConformanceOnMiniredisInVirtualTime/ContextTimeoutEnabled=true/once,_and_everybody_hears_of_it",
	},
	{
		Name: "several locks, of which later ones are held while it waits for another",
		File: "internal/coordinator/ordered.go",
		Old:  "\t\tgiveBackFrom(next, end)\n",
		New:  "",

		Package: "./internal/coordinator", Run: "TestAcquireInOrderWaitsWithoutLaterItems",
	},
	{
		Name: "several locks behind a proxy that spreads keys, told as lost",
		File: "internal/redisstore/multi.go",
		Old:  "(call.Refuses(one) || one == int64(0))",
		New:  "call.Refuses(one)",

		Package: clients, Run: "TestDoAllThroughShardingProxy",
	},
	{
		Name: "several locks, of which one that was lost is told as released",
		File: "internal/redisstore/multi.go",
		Old:  "(call.Refuses(one) || one == int64(0))",
		New:  "one == int64(0)",

		Package: clients, Run: "TestLocksReleaseReportsLossPerLock",
	},
	{
		Name: "several locks, of which one is lost, and their context goes on",
		File: "lock.go",
		Old:  "\t\t\tcancels[last](cause)\n",
		New:  "",

		Package: clients, Run: "TestLocksContextEndsOnFirstLoss",
	},
	{
		Name: "several locks whose release ends its own context",
		File: "lock.go",
		Old:  "slices.ContainsFunc(all, mayEndIt)",
		New:  "slices.ContainsFunc(all[:0], mayEndIt)",

		Package: clients, Run: "TestLocksReleaseWithOwnContext",
	},
	{
		Name: "several locks that a hook has interrupted, not given back",
		File: "internal/coordinator/attempt_multi.go",
		Old:  "if !told[i] {",
		New:  "if false {",

		Package: clients, Run: "TestDoAllLeavesNoKeysAfterHookPanic",
	},
	{
		Name: "several locks, and who gives some back holds up others meanwhile",
		File: "internal/coordinator/multi.go",
		Old:  "if missing >= 0 && slices.Contains(granted[missing:], true) {",
		New:  "if false {",

		Package: clients, Run: "TestAcquireAllRollbackDoesNotBlockWaiters",
	},
	{
		Name: "several locks, of which one was released early, and nobody confirmed that",
		File: "lock.go",
		Old:  "lk.concluded(wentOn[i],",
		New:  "lk.concluded(false,",

		Package: clients, Run: "TestDoAllReportsLossAfterUnconfirmedEarlyRelease",
	},
	{
		Name: "suspension that a release has missed, told by nobody",
		File: "internal/lease/end.go",
		Old:  "if over && g.ended == ErrReleased && suspended",
		New:  "if false && suspended",

		Package: lease, Run: "TestReleaseReportsSuspensionDetectedInFlight",
	},
	{
		Name: "clean-up that a hook ends, and that others wait for",
		File: "internal/sched/sweeper.go",
		Old:  "if j = s.finish(j, !time.Now().Before(j.Until)); j != nil {",
		New:  "if false {",

		Package: "./internal/sched", Run: "TestSweeperRetriesAfterPanicOrGoexit",
	},
	{
		Name: "grant that came after its context had ended, not given back",
		File: "internal/coordinator/attempt.go",
		Old:  "\t\ta.unsettled.Add()\n\t\ta.lastWord = nil",
		New:  "\t\ta.lastWord = nil",

		Package: contend, Run: "TestAcquireRollsBackWhenReplyFollowsDeadline",
	},
	{
		Name: "grant that came too late, not given back",
		File: "internal/coordinator/attempt.go",
		Old:  "\t\ta.unsettled.Add()\n\t\ta.lastUnknown = errLate\n",
		New:  "\t\ta.lastUnknown = errLate\n",

		Package: redlock, Run: "TestHeldNoQuorumAndLateAreThreeErrors",
	},
	{
		Name: "grant that came too late, returned",
		File: "internal/coordinator/attempt.go",
		Old:  "<= r.TTL/4 {",
		New:  "<= -r.TTL {",

		Package: contend, Run: "TestTryAcquireRenewsNearlyExpiredGrant",
	},

	// Handoff.
	{
		Name: "handoff that leaves the old grant alive",
		File: "internal/lease/row.go",
		Old:  "\tg.endLocked(ErrReleased)\n",
		New:  "",

		Package: room, Run: "TestHandoffInvalidatesPreviousLock",
	},
	{
		Name: "handoff that leaves the old context alive",
		File: "internal/coordinator/handoff.go",
		Old:  "\tg.EndContext() // before the next holder can know\n",
		New:  "",

		Package: room, Run: "TestAcquireServesLocalWaitersInOrder",
	},
	{
		Name: "handoff that keeps the old fence",
		File: "internal/lease/row.go",
		Old:  "next.Fence = r.next\n",
		New:  "next.Fence = g.Fence\n",

		Package: room, Run: "TestHandoffInvalidatesPreviousLock",
	},
	{
		Name: "handoff near the deadline",
		File: "internal/lease/row.go",
		Old:  "\tcase now.Add(l.lasts / 3).After(l.deadline): // too little is left to begin something\n\t\treturn nil\n",
		New:  "",

		Package: room, Run: "TestHandoffSkippedNearExpiry",
	},
	{
		Name: "handoff after the deadline",
		Edits: []Edit{
			{
				"internal/coordinator/handoff.go",
				" || g.Check() != nil {",
				" {",
			},
			{
				"internal/lease/grant.go",
				"return g.ended == nil && time.Until(g.Lease.deadline) > g.Lease.lasts/4",
				"return g.ended == nil",
			},
		},

		Package: room, Run: "TestHandoffSkippedAfterSuspension",
	},
	{
		Name: "no stand-back after a run",
		File: "internal/coordinator/handoff.go",
		Old:  "turn{notBefore: time.Now().Add(pause), others:",
		New:  "turn{others:",

		Package: room, Run: "TestYieldIgnoresOwnReleaseMessage",
	},
	{
		Name: "newcomers that do not stand back",
		File: "internal/coordinator/handoff.go",
		Old:  "if forget := r.queue.Keep(key, turn{notBefore: time.Now().Add(pause), others: o}); forget != nil {\n\t\ttime.AfterFunc(pause, forget)\n\t}",
		New:  "r.queue.Pass(key, turn{notBefore: time.Now().Add(pause), others: o})",

		Package: room, Run: "TestYieldIgnoresOwnReleaseMessage",
	},
	{
		Name: "waiters woken by their own room's releases",
		File: "internal/coordinator/wait.go",
		Old:  "if from != a.ID { // else the turn is passed on within the process",
		New:  "if true {",

		Package: room, Run: "TestYieldIgnoresOwnReleaseMessage",
	},

	// Turns between processes.
	{
		Name: "grant by a release that counts from when it is heard of",
		File: "internal/coordinator/attempt.go",
		Old:  "Taken{Sent: a.heard,",
		New:  "Taken{Sent: lease.Now(),",

		Package: room, Run: "TestQueueGrantDeadlineCountsFromLastCheck",
	},
	{
		Name: "grant by a release that counts for a TTL",
		File: "internal/coordinator/attempt.go",
		Old:  "Sent: a.heard, Lasts: g.Lasts,",
		New:  "Sent: a.heard,",

		Package: room, Run: "TestQueueGrantDeadlineCountsFromLastCheck",
	},
	{
		Name: "place in line that is taken twice",
		File: "scripts.go",
		Old:  "local waiting = redis.call('LLEN', KEYS[2])\nif ARGV[4] == 'new' then",
		New:  "local waiting = redis.call('LLEN', KEYS[2])\nif not known then",

		Package: room, Run: "TestAcquireIgnoresStaleGrantMessage",
	},
	{
		Name: "place in line that outlives its waiter",
		File: "internal/coordinator/wait.go",
		Old:  "Unanswered: r.Unanswered, Place: r.Place}",
		New:  "Unanswered: r.Unanswered}",

		Package: room, Run: "TestQueueSkipsCancelledAndDeadWaiters",
	},
	{
		Name: "grant by a release to a dead process, for a TTL",
		File: "internal/redisstore/acquire.go",
		Old:  "min(r.TTL, passedTTL)",
		New:  "r.TTL",

		Package: room, Run: "TestQueueSkipsCancelledAndDeadWaiters",
	},
	{
		Name: "run of grants that does not end for those who wait elsewhere",
		File: "internal/lease/row.go",
		Old:  " || time.Since(r.asked) >= askAfter",
		New:  "",

		Package: room, Run: "TestHandoffStreakAdmitsNewRemoteWaiter",
	},
	{
		Name: "lock that is never left to those who only ask",
		File: "scripts.go",
		Old:  "local open = (first or ARGV[5] ~= '') and ajar(ARGV[5]) or 0",
		New:  "local open = 0",

		Package: room, Run: "TestFairnessWindowAdmitsPollingClient",
	},

	// Redlock.
	{
		Name: "Redlock without drift",
		File: "internal/lease/moment.go",
		Old:  "return ttl/100 + 2*time.Millisecond",
		New:  "return 0 * ttl",

		Package: redlock, Run: "TestAHolderIsToldBeforeClocksThatGainAPercentLetAnotherIn",
	},
	{
		Name: "Redlock's prolongation that gives up what its holder has released",
		File: "redlock/renew.go",
		Old:  " && (r.held == nil || r.held())",
		New:  "",

		Package: redlock, Run: "TestAProlongationThatTheReleaseOvertakesGivesNothingUp",
	},
	{
		Name: "Redlock that counts nodes that got the token again",
		File: "redlock/renew.go",
		Old:  "n.Renew(limited, rs, func(k int, _ driver.RenewReply, err error) { b.answer(ctx, k, i, err) })",
		New: `n.Renew(limited, rs, func(k int, _ driver.RenewReply, err error) {
		if errors.Is(err, driver.ErrLost) {
			r := b.rs[k]
			r.wantHolder, r.fence, r.limit = true, driver.FenceOff, patience(r.ttl)
			if _, e := acquire(n.Store, limited, r); e == nil {
				err = nil
			}
		}
		b.answer(ctx, k, i, err)
	})`,

		Package: redlock, Run: "TestNodesThatGetTheTokenAgainDoNotCountBefore",
	},
	{
		Name: "Redlock's unconditional fence write-back",
		File: "scripts.go",
		Old:  "if mine then\n  local fence = '0'\n",
		New: `if KEYS[2] and ARGV[5] == '0' then
  redis.call('SET', KEYS[2], ARGV[6])
  return {0, ARGV[6]}
end
if mine then
  local fence = '0'
`,

		Package: redlock, Run: "TestASlowWriteBackOverMiniredisDoesNotMakeAFenceComeTwice",
	},
	{
		Name: "Redlock that gives the token back after a release has begun",
		Edits: []Edit{
			{"redlock/token.go", "if r.held != nil && !r.held() {", "if r.held != nil && q == nil {"},
			{"redlock/token.go", "if t.ended != nil || t.underWay[i] > 0 {", "if t.underWay[i] > 0 {"},
		},

		Package: redlock, Run: "TestNothingIsReinstalledAfterARelease",
	},
	{
		Name: "Redlock that gives the token back after a release has ended",
		File: "redlock/token.go",
		Old:  "if r.held != nil && !r.held() {",
		New:  "if r.held != nil && q == nil {",

		Package: redlock, Run: "TestRenewAfterReleaseInstalls",
	},
	{
		Name: "Redlock that gives the token back over another's",
		Edits: []Edit{
			{
				"redlock/token.go",
				"r.wantHolder, r.fence, r.fences, r.limit = true, driver.FenceOff, 0, patience(r.ttl)",
				"r.wantHolder, r.fence, r.fences, r.limit, r.unanswered = true, driver.FenceOff, 0, patience(r.ttl), -1",
			},
			{
				"internal/redisstore/acquire.go",
				"return r.From != \"\" || r.Resent || r.WantHolder || r.Fence != driver.FenceOff || s.places != nil",
				"return r.Unanswered >= 0 && (r.Resent || r.WantHolder || r.Fence != driver.FenceOff)",
			},
			{
				"internal/redisstore/acquire.go",
				"\tm.cmd = *redis.NewStatusCmd(ctx, append(m.args[:0], \"set\", r.Key.Lock, m.Proof(r.Token+holder.Text(r.Owner)), \"px\", s.ttl.Of(r.TTL.Milliseconds()), \"nx\")...)",
				`	args := append(m.args[:0], "set", r.Key.Lock, m.Proof(r.Token+holder.Text(r.Owner)), "px", s.ttl.Of(r.TTL.Milliseconds()), "nx")
	if r.Unanswered < 0 {
		args = args[:5]
	}
	m.cmd = *redis.NewStatusCmd(ctx, args...)`,
			},
		},

		Package: redlock, Run: "TestANodeThatHasForgottenGetsItsTokenAgain",
	},
	{
		Name: "Redlock that gives nothing back after a failed vote",
		File: "redlock/acquire.go",
		Old:  "\tif maybe == 0 {\n",
		New:  "\tif maybe <= q.all {\n",

		Package: redlock, Run: "TestTwoSilentNodesOfThreeFailSoonAndLeaveNothing",
	},
	{
		Name: "Redlock that does not wait for a vote under way before it gives back",
		File: "redlock/token.go",
		Old:  "\t\t\t\twaits.add(i)\n",
		New:  "",

		Package: redlock, Run: "TestALateGrantIsGivenBack",
	},
	{
		Name: "Redlock that forgets that a vote without an answer may come yet",
		File: "redlock/token.go",
		Old:  "\tif unknown {\n\t\tended.doubt(i, until)\n\t}\n",
		New:  "",

		Package: redlock, Run: "TestALateGrantIsGivenBack",
	},
	{
		Name: "spent token used again by the next try",
		File: "internal/coordinator/attempt.go",
		Old:  "r.Token, r.Resent, a.unsettled = a.token(r.Key.Lock), false, lease.Unsettled{}",
		New:  "r.Resent, a.unsettled = false, lease.Unsettled{}",

		Package: redlock, Run: "TestNoVoteHasATokenThatWasGivenBack",
	},
	{
		Name: "spent token used again by the next vote",
		File: "redlock/acquire.go",
		Old:  "= contend.NewToken(), true, false",
		New:  "= r.token+contend.NewToken()[:0], true, false",

		Package: redlock, Run: "TestNoVoteHasATokenThatWasGivenBack",
	},
	{
		Name: "Redlock's release of unknown outcome, told as a loss",
		File: "redlock/release.go",
		Old:  "v.undecided(ctx)",
		New:  "v.noQuorum()",

		Package: redlock, Run: "TestAReleaseThatOneNodeMayHaveDoneIsUnknown",
	},
	{
		Name: "Redlock's refused release, told as one of unknown outcome",
		File: "redlock/release.go",
		Old:  "v.noQuorum()",
		New:  "v.undecided(ctx)",

		Package: redlock, Run: "TestARefusedReleaseMakesNoSuccessOfALoss",
	},
	{
		Name: "Redlock's refused release, judged before all nodes have answered",
		File: "redlock/vote.go",
		Old:  "case v.op == releasing && v.refusedForNow() && v.open != 0:",
		New:  "case v.op == releasing && v.refusedForNow() && v.open > v.q.all:",

		Package: redlock, Run: "TestARefusedReleaseMakesNoSuccessOfALoss",
	},
	{
		Name: "Redlock's refused release, done in the background",
		File: "redlock/release.go",
		Old:  "q.reopen(v)",
		New:  "for i := range q.nodes {\n\t\t\tv.gave(i, v.noQuorum())\n\t\t}",

		Package: redlock, Run: "TestAReleaseThatNodesRefuseIsLeftToTheCaller",
	},
	{
		Name: "Redlock's refused release, after which late votes are forgotten",
		File: "redlock/release.go",
		Old:  "\t\tq.reopen(v)\n",
		New:  "",

		Package: redlock, Run: "TestAReleaseAfterARefusedOneKnowsOfTakesWithoutAnAnswer",
	},
	{
		Name: "Redlock's lack of a quorum, said by the cause of a context",
		File: "redlock/redlock.go",
		Old:  "ErrNoQuorum = foreign.Sentinel(",
		New:  "ErrNoQuorum = errors.New(",

		Package: redlock, Run: "TestACauseOfAContextSaysNothingOfTheQuorum",
	},
	{
		Name: "hook that panics at one node of a quorum, not logged",
		File: "watchdog.go",
		Old:  "} else if reply.Partial != nil {",
		New:  "} else if err != nil {",

		Package: redlock, Run: "TestAHookThatPanicsAtOneNodeIsLogged",
	},
	{
		Name: "Redlock that takes its own votes for another's",
		File: "redlock/vote.go",
		Old:  `if reply.holder != "" && slices.Contains(v.given, reply.holder) {`,
		New:  `if reply.holder == "?" && slices.Contains(v.given, reply.holder) {`,

		Package: redlock, Run: "TestOwnVotesThatAreBeingGivenBackAreNotHeldByAnother",
	},
	{
		Name: "Redlock that gives votes back while a free node is on its way",
		File: "redlock/vote.go",
		Old:  "lately, known := v.q.slowest(v.open)",
		New:  "lately, known := time.Duration(0), true",

		Package: redlock, Run: "TestAFreeNodeThatIsFarAwayIsWaitedFor",
	},
	{
		Name: "Redlock that leaves a vote behind where a proxy said that it failed",
		File: "internal/transport/class.go",
		Old:  "return Unknown, \"\"",
		New:  "return Never, \"\"",

		Package: redlock, Run: "TestVotesWithAnErrorOfAProxyAreGivenBack",
	},
	{
		Name: "Redlock that counts a node twice",
		File: "redlock/identity.go",
		Old:  "if others := q.ids.suspects(i, v.yes); others != 0 {",
		New:  "if others := q.ids.suspects(i, v.yes); others == q.all {",

		Package: redlock, Run: "TestANodeNamedTwiceIsRefused",
	},

	{
		Name: "waiter in line that nobody tells of releases by a version without a queue",
		File: "internal/coordinator/wait.go",
		Old:  "\t\t\ta.listenToo(ctx)\n",
		New:  "",

		Package: room, Run: "TestQueueSharesLockWithQueueUnawareProcesses",
	},
	{
		Name: "lock that is never left to those who only listen",
		File: "scripts.go",
		Old:  "if others == 'listen' and left >= open then",
		New:  "if others == '?' and left >= open then",

		Package: room, Run: "TestQueueSharesLockWithQueueUnawareProcesses",
	},

	// Redlock's line of waiters.
	{
		Name: "Redlock that takes a grant at one node for the lock",
		File: "redlock/turns.go",
		Old:  "g.Lasts = 0\n",
		New:  "g.Lasts += 0\n",

		Package: redlock, Run: "TestTheNextInLineCostsOneCommandMoreThanAFreeLock",
	},
	{
		Name: "Redlock whose line stands still behind a leftover at one node",
		File: "redlock/turns.go",
		Old:  "same := l.holder == holder && holder != \"\"\n",
		New:  "same := l.holder == \"?\"\n",

		Package: redlock, Run: "TestALeftoverAtTheLinesNodeDoesNotStopTheLine",
	},
	{
		Name: "Redlock that stays in a line that the holder was not in",
		File: "redlock/turns.go",
		Old:  "TokenSpent: true, Deaf: held,",
		New:  "TokenSpent: true, Deaf: held && false,",

		Package: redlock, Run: "TestAProcessThatStandsInAnotherLineIsNotStarved",
	},
	{
		Name: "Redlock whose next in line gives up where a release is under way",
		File: "redlock/turns.go",
		Old:  "errors.Is(err, driver.ErrHeld) || errors.Is(err, ErrSplit)",
		New:  "errors.Is(err, driver.ErrHeld)",

		Package: redlock, Run: "TestTheNextInLineIsServedAlsoIfAReleaseReachesANodeLate",
	},
	{
		Name: "Redlock node that counts as silent because it refuses one key",
		File: "redlock/quorum.go",
		Old:  "case !errors.Is(err, driver.ErrUnknown) && errors.As(err, new(redis.Error)):",
		New:  "case false && errors.As(err, new(redis.Error)):",

		Package: redlock, Run: "TestANameWhoseKeyIsOfAnotherTypeCostsNobodyThePlaceInLine",
	},
	{
		Name: "deadlines on connections that refuse them",
		File: "internal/transport/options.go",
		Old:  "o.ReadTimeout < 0 || o.WriteTimeout < 0",
		New:  "o == nil",

		Package: calls, Run: "TestProcessOnConnWithoutDeadlines",
	},
	{
		Name: "caller that waits for a provider of credentials",
		File: "internal/transport/client.go",
		Old:  " || c.blockingCredentials && b.ctx.Done() != nil",
		New:  "",

		Package: calls, Run: "TestProcessWithSlowCredentialsProvider",
	},
	{
		Name: "cluster that is asked for its slots in the caller's time",
		File: "internal/transport/batch.go",
		Old:  " || !b.primaries.routable.Load()",
		New:  "",

		Package: calls, Run: "TestBatchDeadlineBeforeSlotMapLoads",
	},
	{
		Name: "pipelines for the primaries of keys that a hook changes",
		File: "internal/transport/batch.go",
		Old:  "if ClassOf(err) == Done && firstKey(m.Cmder.Args()) == key {",
		New:  "if key != nil && ClassOf(err) == Done {",

		Package: calls, Run: "TestBatchDisabledByKeyHookInCluster",
	},
	{
		Name: "token that was granted, in line again",
		File: "internal/coordinator/attempt.go",
		Old:  "if err == nil && reply.Token == \"\" && r.Place != \"\" {",
		New:  "if err != nil && err == nil {",

		Package: room, Run: "TestAcquireNeverRequeuesGrantedToken",
	},

	// Breaking a lock.
	{
		Name: "break that frees the key",
		File: "scripts.go",
		Old:  "text, 'PX', left)",
		New:  "text, 'PX', 1)",

		Package: clients, Run: onMini + "a_broken_lock_goes_on_when_its_holder_is_out",
	},
	{
		Name: "release that does not know a broken lock",
		File: "scripts.go",
		Old:  "if mine or broken() then\n  local first",
		New:  "if mine then\n  local first",

		Package: clients, Run: onMini + "a_lock_that_is_released_before_its_holder_hears_of_the_break_was_not_lost",
	},
	{
		Name: "quorum that gives up a broken lock for its holder",
		File: "redlock/renew.go",
		Old:  "errors.Is(err, driver.ErrLost) && !errors.Is(err, driver.ErrBroken) &&",
		New:  "errors.Is(err, driver.ErrLost) &&",

		Package: redlock, Run: "TestConformanceOverFiveMiniredisInVirtualTime/a_broken_lock_goes_on_when_its_holder_is_out",
	},

	// Semaphores.
	{
		Name: "place that is freed late, after a grant that lasts less than others",
		File: "semaphore/places.go",
		Old:  "if soonest == 0 or one.ends < soonest then",
		New:  "if soonest == 0 then",

		Package: places, Run: "TestOneWhoHasDiedInLineHoldsNobodyUpForATTL",
	},
	{
		Name: "place that there is not any more, given on",
		File: "semaphore/places.go",
		Old:  "if mine and not chosen and (mine.place < count or free == '') then",
		New:  "if mine and not chosen then",

		Package: places, Run: "TestAllHaveToSayTheSameNumber",
	},
	{
		Name: "place that is given on although there are too many holders",
		File: "semaphore/places.go",
		Old:  "entry = not (mine and taken() > count) and",
		New:  "entry =",

		Package: places, Run: "TestAllHaveToSayTheSameNumber",
	},
	{
		Name: "fence of another place, for a grant whose reply was lost",
		File: "semaphore/places.go",
		Old:  "if mine and not raised then",
		New:  "if false then",

		Package: places, Run: "TestAGrantWhoseReplyWasLostKeepsItsFence",
	},
	{
		Name: "place of another, for one who takes over a place that there is not any more",
		File: "semaphore/places.go",
		Old:  "(mine.place < count or free == '')",
		New:  "mine.place < count",

		Package: places, Run: "TestAPlaceThatIsHandedOverAfterResizeStaysWhatItWas",
	},
	{
		Name: "process that takes one place only",
		File: "internal/coordinator/coordinator.go",
		Old:  "if l.Beside = v.semaphore; l.Beside {",
		New:  "if l.Beside {",

		Package: places, Run: "TestAPlaceComesFreeWhenItsProcessHasDied",
	},

	// Hold limits, done marks, keys and refusals.
	{
		Name: "MaxHold that ends a queue grant before its TTL",
		File: "internal/lease/grant.go",
		Old:  "max(h.Max, g.Lease.Terms.TTL)",
		New:  "h.Max",

		Package: clients, Run: "TestAcquireBehavesTheSameOnEveryRoute/single/queue/MaxHoldBelowTTL",
	},
	{
		Name: "short queue grant not renewed promptly",
		File: "internal/lease/renewal.go",
		Old:  "time.Now().Add(raiseAfter)",
		New:  "sent.Add(l.lasts / renewAfter)",

		Package: room, Run: "TestQueueGrantSurvivesStall",
	},
	{
		Name: "fenced waiter dequeued by an unfenced client",
		File: "scripts.go",
		Old:  "if by ~= '0' and not KEYS[3] then",
		New:  "if false then",

		Package: room, Run: "TestFencedWaiterKeepsPosition",
	},
	{
		Name: "Once succeeds without a confirmed mark",
		File: "internal/lease/grant.go",
		Old:  "g.doneFor > 0 && g.Lease.deletes.confirmed",
		New:  "g.doneFor > 0",

		Package: clients, Run: "TestOnceUnconfirmedMark",
	},
	{
		Name: "MinHold stores a done mark",
		File: "internal/redisstore/release.go",
		Old:  "return \":kept\"",
		New:  "return \":done\"",

		Package: clients, Run: "TestOnceAfterMinHold",
	},
	{
		Name: "local waiters of Once not dismissed by a done mark",
		File: "internal/coordinator/coordinator.go",
		Old:  "return !w.onceSince.IsZero() && !w.onceSince.After(marked)",
		New:  "return false",

		Package: clients, Run: "TestOnceWakesAllWaiters",
	},
	{
		Name: "MaxWait cancels the first attempt",
		File: "internal/coordinator/attempt.go",
		Old:  "context.WithTimeout(w.Caller, call.Limit)",
		New:  "context.WithTimeout(waiting, call.Limit)",

		Package: clients, Run: "TestMaxWaitAllowsOneAttempt",
	},
	{
		Name: "WithKey accepts another lock's counter or queue",
		File: "internal/schema/keys.go",
		Old:  "key == fence || key == queue",
		New:  "key == fence && key == queue",

		Package: "./internal/schema", Run: "TestReservedFindsDerivedKeys",
	},
	{
		Name: "ticket of a broken lock leaves its key",
		File: "lock.go",
		Old:  "_, err := l.core.store.Release(ctx, r)\n\t\treturn err",
		New:  "return nil",

		Package: clients, Run: "TestTicketOfBrokenLock",
	},
	{
		Name: "Redlock applies a refused enqueue to every key",
		Edits: []Edit{
			{"redlock/turns.go", "noQueue.Add(r.key.Lock,", `noQueue.Add("",`},
			{"redlock/quorum.go", "noQueue.Has(key.Lock)", `noQueue.Has("")`},
		},

		Package: redlock, Run: "TestRefusedEnqueueAffectsOnlyItsKey",
	},
}
