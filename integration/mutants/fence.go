package mutants

// fenceMutants cover fencing.
var fenceMutants = []Mutant{
	{
		Name: "counter does not count up",
		File: "lua/storage/counter.lua",
		Old:  "redis.call('INCRBY', counter_key, count)",
		New:  "redis.call('SET', counter_key, count)",

		Package: root, Run: "TestFenceCountsUp",
	},
	{
		Name: "missing clock counter starts at the clock",
		File: "lua/lib/counter.lua",
		Old:  "stored and 0 or MAX_LEAD_US",
		New:  "0",

		Package: root, Run: "TestClockFencesOfBusyLockRiseThroughFlushes",
	},
	{
		Name: "clock counter keeps its lead",
		File: "lua/lib/counter.lua",
		Old:  "stored and 0 or MAX_LEAD_US",
		New:  "MAX_LEAD_US",

		Package: root, Run: "TestClockFencesRiseThroughLossOnEveryKind",
	},
	{
		Name: "clock counter gains a millisecond for each permit",
		File: "semaphore/lua/storage/counter.lua",
		Old:  "index > last_index and count - 1 or count",
		New:  "count",

		Package: root, Run: "TestClockFencesRiseAfterBurstOfPermits",
	},
	{
		Name: "clock counter follows permits in the order of their release",
		File: "semaphore/lua/lib/permits.lua",
		Old:  "tonumber(digits) > permit.index",
		New:  "digits",

		Package: root, Run: "TestClockFencesRiseAfterBurstOfPermits",
	},
	{
		Name: "queued Lockers reserve clock fences faster than the clock supplies them",
		File: "internal/coordinator/head.go",
		Old:  "min(l.StreakLimit(), int(roundTrip.Microseconds()/10), limit)",
		New:  "l.StreakLimit()",

		Package: root, Run: "TestClockFencesStayNearClockWhenManyBusyLockersStop",
	},
	{
		Name: "retry that finds its own token assumes reserved fences",
		File: "internal/coordinator/outcome.go",
		Old:  "if reply.AlreadyOurs {",
		New:  "if false {",

		Package: root, Run: "TestFenceNotLoweredByRetryWithWaiters",
	},
	{
		Name: "RaiseFence lowers the counter",
		File: "lua/raise.lua",
		Old:  "fence_less(redis.call('GET', counter_key) or '0', minimum)",
		New:  "(redis.call('GET', counter_key) or '0') < minimum",

		Package: root, Run: "TestRaiseFenceAfterDataLoss",
	},
	{
		Name: "counter incremented after the acquire script",
		Edits: []Edit{
			{
				File: "internal/redisstore/acquire.go",
				Old:  "fenceInputs(&r.Key, r.Fence)",
				New:  "fenceInputs(&r.Key, driver.FenceOff)",
			},
			{
				File: "internal/redisstore/acquire.go",
				Old:  "\tres.reply, res.err = s.readAcquireResult(reply, sent, err, r)\n",
				New: "\tfenced := r.Fence != driver.FenceOff\n" +
					"\tr.Fence = driver.FenceOff\n" +
					"\tgot, err := s.readAcquireResult(reply, sent, err, r)\n" +
					"\tif err == nil && fenced {\n" +
					"\t\traised := redis.NewIntCmd(ctx, \"incrby\", r.Key.Fence, r.Reserve+1)\n" +
					"\t\tm := &transport.Message{Cmder: raised}\n" +
					"\t\tif err := s.outcome(s.client.Process(ctx, m, r.Limit)); err != nil {\n" +
					"\t\t\tres.err = err\n\t\t\treturn\n" +
					"\t\t}\n" +
					"\t\tgot.Fence = raised.Val()\n" +
					"\t}\n" +
					"\tres.reply, res.err = got, err\n",
			},
		},

		Package: root, Run: "TestAcquireFailsIfCounterCannotIncrease/miniredis",
	},
	{
		Name: "counter incremented before the acquire script",
		Edits: []Edit{
			{
				File: "internal/redisstore/acquire.go",
				Old:  "fenceInputs(&r.Key, r.Fence)",
				New:  "fenceInputs(&r.Key, driver.FenceOff)",
			},
			{
				File: "internal/redisstore/acquire.go",
				Old:  "\tscript := s.acquireScript(r)",
				New: "\traised := redis.NewIntCmd(ctx, \"incrby\", r.Key.Fence, r.Reserve+1)\n" +
					"\tif r.Fence != driver.FenceOff {\n" +
					"\t\tm := &transport.Message{Cmder: raised}\n" +
					"\t\tif err := s.outcome(s.client.Process(ctx, m, r.Limit)); err != nil {\n" +
					"\t\t\tres.err = err\n\t\t\treturn\n" +
					"\t\t}\n" +
					"\t\tr.Fence = driver.FenceOff\n" +
					"\t}\n" +
					"\tscript := s.acquireScript(r)",
			},
			{
				File: "internal/redisstore/acquire.go",
				Old:  "\tres.reply, res.err = s.readAcquireResult(reply, sent, err, r)\n",
				New: "\tgot, err := s.readAcquireResult(reply, sent, err, r)\n" +
					"\tgot.Fence = raised.Val()\n" +
					"\tres.reply, res.err = got, err\n",
			},
		},

		Package: root, Run: "TestFenceIsAtomicWithGrant",
	},
	{
		Name: "key set before the counter is incremented",
		Edits: []Edit{
			{
				File: "lua/acquire.lua",
				Old:  "  write_lock(lock, token .. owner_suffix, ttl_ms)\n",
				New:  "",
			},
			{
				File: "lua/acquire.lua",
				Old:  "if available then\n",
				New: "if available then\n" +
					"  write_lock(lock, token .. owner_suffix, ttl_ms)\n",
			},
		},

		Package: root, Run: "TestAcquireFailsIfCounterCannotIncrease/miniredis",
	},
	{
		Name: "read records no fence",
		File: "lua/get.lua",
		Old:  "redis.call('SET', highest_key, fence)\n",
		New:  "",

		Package: root, Run: "TestFenceGetAndSetLoseNoUpdate",
	},
	{
		Name: "stale read lowers the recorded fence",
		File: "lua/get.lua",
		Old:  "if is_stale(fence, highest_key) then",
		New:  "if false then",

		Package: root, Run: "TestFenceGetRefusesOlderHolders/miniredis",
	},
}
