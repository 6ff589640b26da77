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
		Name: "short reader shortens the hash",
		File: "rwlock/lua/storage/lock.lua",
		Old:  "if redis.call('PTTL', rw.key) < rw.current.ttl_ms then",
		New:  "if true then",

		Package: rwlock, Run: "TestShortLeaseDoesNotShortenAnother",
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
		Name: "head spends its lease on those who join",
		File: "internal/coordinator/join.go",
		Old:  "spare/2",
		New:  "spare*1000",

		Package: rwlock, Run: "TestSlowJoinNeitherStallsHeadNorJoinsWriter",
	},
	{
		Name: "second grant to a reader",
		File: "rwlock/lua/lib/serve.lua",
		Old:  "not find_holder(rw, waiter.token)",
		New:  "true",

		Package: rwlock, Run: "TestDuplicateEntryDoesNotShortenReadersLease",
	},
	{
		Name: "replica confirms that a reader is queued",
		File: "rwlock/lua/enter.lua",
		Old:  "return replica_error(rw) or ",
		New:  "return ",

		Package: rwlock, Run: "TestReplicaRefusesWaitersCheck",
	},
}
