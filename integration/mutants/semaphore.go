package mutants

// semaphoreMutants cover permits and Resize.
var semaphoreMutants = []Mutant{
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
}
