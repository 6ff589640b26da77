package mutants

// semaphoreMutants cover permits and Resize.
var semaphoreMutants = []Mutant{
	{
		Name: "permits released in a fairness window reach only the first waiter",
		File: "semaphore/lua/storage/queue.lua",
		Old:  "return count_permits(sem) < sem.size",
		New:  "return not sem",

		Package: semaphore, Run: "TestPermitsReleasedInFairnessWindowReachAllWaiters",
	},
	{
		Name: "a sweep of all permits forgets their indexes",
		File: "semaphore/lua/lib/permits.lua",
		Old:  "if unsaved then",
		New:  "if unsaved and first then",

		Package: semaphore, Run: "TestSweepOfAllPermitsKeepsTheirIndexes",
	},
	{
		Name: "grant to a token that holds a permit",
		File: "semaphore/lua/storage/queue.lua",
		Old:  "entry and find_permit(sem, entry)",
		New:  "false",

		Package: coordinator, Run: "TestSemaphoreGrantsDuplicateEntryOnce",
	},
	{
		Name: "permit with an earlier expiry freed late",
		File: "semaphore/lua/lib/permits.lua",
		Old:  " or permit.expires < sem.next_expiry",
		New:  "",

		Package: semaphore, Run: "TestAcquireSkipsSilentWaiterBeforeTTL",
	},
	{
		Name: "permit removed by Resize granted again",
		File: "semaphore/lua/lib/permits.lua",
		Old:  " and (sem.current.index < sem.size or sem.free == '')",
		New:  "",

		Package: semaphore, Run: "TestAcquireRequiresSameSizeUnlessResized",
	},
	{
		Name: "permit granted while there are too many holders",
		File: "semaphore/lua/storage/queue.lua",
		Old:  "if sem.current and count_permits(sem) > sem.size then",
		New:  "if false then",

		Package: semaphore, Run: "TestAcquireRequiresSameSizeUnlessResized",
	},
	{
		Name: "retry after a lost reply returns another permit's fence",
		File: "semaphore/lua/storage/counter.lua",
		Old:  "if sem.current then",
		New:  "if false then",

		Package: semaphore, Run: "TestAcquireKeepsFenceAfterLostReply",
	},
	{
		Name: "handover after Resize takes another holder's permit",
		File: "semaphore/lua/lib/permits.lua",
		Old:  "(sem.current.index < sem.size or sem.free == '')",
		New:  "sem.current.index < sem.size",

		Package: semaphore, Run: "TestHandoverKeepsPermitAfterResize",
	},
	{
		Name: "process limited to one permit",
		File: "internal/coordinator/acquire.go",
		Old:  "if l.Terms.Shared() {",
		New:  "if false {",

		Package: semaphore, Run: "TestAcquireRecoversPermitsOfCrashedHolder",
	},
}
