package mutants

// rwlockMutants cover the read-write lock.
var rwlockMutants = []Mutant{
	{
		Name: "writer beside a reader",
		File: "rwlock/lua/lib/serve.lua",
		Old:  "side ~= READ or holder.side",
		New:  "holder.side",

		Package: rwlock, Run: "TestReadersShareAndWriterExcludes",
	},
	{
		Name: "reader beside a writer",
		File: "rwlock/lua/lib/serve.lua",
		Old:  " or holder.side ~= READ",
		New:  "",

		Package: rwlock, Run: "TestReadersShareAndWriterExcludes",
	},
	{
		Name: "one expired reader taken for none left",
		File: "rwlock/lua/lib/holders.lua",
		Old:  "    token = redis.call('HRANDFIELD', rw.key)\n  end",
		New:  "    token = nil\n  end",

		Package: rwlock, Run: "TestWriterWaitsForLiveReaderAmongExpiredOnes",
	},
	{
		Name: "dead reader lasts as long as the hash",
		File: "rwlock/lua/lib/holders.lua",
		Old:  "if ttl_ms <= 0 then",
		New:  "if false then",

		Package: rwlock, Run: "TestDeadReaderExpiresBesideLiveOne",
	},
	{
		Name: "short reader shortens the hash",
		File: "rwlock/lua/storage/lock.lua",
		Old:  "if redis.call('PTTL', rw.key) < rw.current.ttl_ms then",
		New:  "if true then",

		Package: rwlock, Run: "TestShortLeaseDoesNotShortenAnother",
	},
	{
		Name: "reader not renewed when memory is full",
		File: "rwlock/lua/storage/lock.lua",
		Old:  "redis.call('HDEL', rw.key, '')",
		New:  "",

		Package: rwlock, Run: "TestHoldersOutlastFullMemory",
	},
	{
		Name: "token changes its side",
		File: "rwlock/lua/lib/admit.lua",
		Old:  "(own or previous).side ~= side",
		New:  "false",

		Package: rwlock, Run: "TestTokenCannotChangeSide",
	},
	{
		Name: "broken reader acquires again",
		File: "rwlock/lua/lib/admit.lua",
		Old:  "if own or not available",
		New:  "if not available",

		Package: rwlock, Run: "TestBreakNowFreesReadersOfEveryStatus",
	},
	{
		Name: "new reader passes a waiting writer",
		File: "rwlock/lua/lib/admit.lua",
		Old:  "caller.joins and rw.current",
		New:  "rw.current",

		Package: rwlock, Run: "TestWaitingWriterStopsNewReaders",
	},
	{
		Name: "local readers do not join their head",
		File: "rwlock/lua/lib/admit.lua",
		Old:  "caller.joins and rw.current",
		New:  "false",

		Package: rwlock, Run: "TestQueuedReadersRunTogetherBeforeNextWriter",
	},
	{
		Name: "head does not wait for those who join",
		File: "internal/coordinator/join.go",
		Old:  "if joining.Count() == 0 {",
		New:  "if true {",

		Package: rwlock, Run: "TestReadersJoinQueueHeadThatReleasesAtOnce",
	},
	{
		Name: "head spends its lease on those who join",
		File: "internal/coordinator/join.go",
		Old:  "spare/2",
		New:  "spare*1000",

		Package: rwlock, Run: "TestSlowJoinNeitherStallsHeadNorJoinsWriter",
	},
	{
		Name: "release of a reader wakes nobody",
		File: "rwlock/lua/pass.lua",
		Old:  "if queued then",
		New:  "if false then",

		Package: rwlock, Run: "TestWaitingWriterStopsNewReaders",
	},
	{
		Name: "writer that gives up wakes nobody",
		File: "rwlock/lua/pass.lua",
		Old:  "if queued then",
		New:  "if queued and value then",

		Package: rwlock, Run: "TestWriterThatGivesUpAdmitsReaders",
	},
	{
		Name: "silent writer blocks the readers",
		File: "rwlock/lua/lib/serve.lua",
		Old:  "entry and front_is_silent(queue_key)",
		New:  "false",

		Package: rwlock, Run: "TestWriterThatDiesWhileWaitingAdmitsReaders",
	},
	{
		Name: "writer's late check resets the queue",
		File: "rwlock/lua/enter.lua",
		Old:  "if first_entry(queue_key) == entry then",
		New:  "if false then",

		Package: rwlock, Run: "TestWriterKeepsItsPlaceAfterLateCheck",
	},
	{
		Name: "live writer taken for silent",
		Edits: []Edit{
			{"rwlock/lua/enter.lua", "if first_entry(queue_key) == entry then", "if false then"},
			{"rwlock/lua/enter.lua", "if position == 1 then", "if position == 1 and attempt == 'new' then"},
		},

		Package: rwlock, Run: "TestWriterKeepsItsPlaceWhileReadersDrain",
	},
	{
		Name: "writer from far back taken for silent",
		File: "rwlock/lua/lib/serve.lua",
		Old:  "if moved and holder.side == READ then",
		New:  "if false then",

		Package: rwlock, Run: "TestWriterFromFarBackKeepsItsPlace",
	},
	{
		Name: "every waiter checks when a reader expires",
		File: "rwlock/lua/enter.lua",
		Old:  "== READ and position > 1",
		New:  "== READ and false",

		Package: rwlock, Run: "TestOnlyFirstWaiterChecksWhenReaderExpires",
	},
	{
		Name: "writer loses its place to a failed grant",
		File: "rwlock/lua/lib/serve.lua",
		Old:  "return entry -- it takes the lock",
		New:  "-- it takes the lock",

		Package: rwlock, Run: "TestReaderThatMayNotPublishDoesNotPassWriter",
	},
	{
		Name: "later writer inherits a queue entry",
		File: "internal/coordinator/attempt.go",
		Old:  "p.arrived.After(a.token.firstSent)",
		New:  "false",

		Package: rwlock, Run: "TestReaderWaitsOnlyForWritersAheadOfIt",
	},
	{
		Name: "no writer inherits a queue entry",
		File: "internal/coordinator/attempt.go",
		Old:  "p.arrived.After(a.token.firstSent)",
		New:  "a.kind == schema.WriteSide",

		Package: rwlock, Run: "TestWriterInheritsEntryThatWasMadeWhileItWaited",
	},
	{
		Name: "batch of readers passes a writer",
		File: "internal/coordinator/join.go",
		Old:  "joiner := *q",
		New:  "joiner := *q\n\tjoiner.req.joins = true",

		Package: rwlock, Run: "TestReaderBehindFirstTryDoesNotPassWriter",
	},
	{
		Name: "readers join a head that did not wait",
		File: "internal/coordinator/acquire.go",
		Old:  " && q.head.attempt.foundHeld",
		New:  "",

		Package: rwlock, Run: "TestReaderBehindFirstTryDoesNotPassWriter",
	},
	{
		Name: "first reader finds the lock free and admits no other",
		File: "rwlock/lua/lib/admit.lua",
		Old:  "elseif is_first then",
		New:  "elseif false then",

		Package: rwlock, Run: "TestExpiredWriterAdmitsAllQueuedReaders",
	},
	{
		Name: "second grant to a reader",
		File: "rwlock/lua/lib/serve.lua",
		Old:  "not find_holder(rw, waiter.token)",
		New:  "true",

		Package: rwlock, Run: "TestDuplicateEntryDoesNotShortenReadersLease",
	},
	{
		Name: "fenced writer not woken by an unfenced reader",
		File: "rwlock/lua/lib/serve.lua",
		Old:  "wake_waiter(entry, TRY_MESSAGE) -- its own",
		New:  "-- its own",

		Package: rwlock, Run: "TestOnlyWritersGetFences",
	},
	{
		Name: "replica confirms that a reader is queued",
		File: "rwlock/lua/enter.lua",
		Old:  "return replica_error(rw) or ",
		New:  "return ",

		Package: rwlock, Run: "TestReplicaRefusesWaitersCheck",
	},
}
