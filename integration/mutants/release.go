package mutants

// releaseMutants cover when a release or Break may free a key.
var releaseMutants = []Mutant{
	{
		Name: "release deletes without checking the token",
		File: "lua/lib/releasable.lua",
		Old:  "is_held_by(value, token) or has_mark(value, token, MARK_BROKEN)",
		New:  "true",

		Package: coordinator, Run: "TestReleaseDelayedDeleteKeepsNextLease",
	},
	{
		Name: "release through the queue does not check the token",
		File: "lua/pass.lua",
		Old:  "may_release = is_releasable_by(value, token)",
		New:  "may_release = value",

		Package: root, Run: "TestReleaseComparesToken",
	},
	{
		Name: "release without the queue does not check the token",
		File: "lua/release.lua",
		Old:  "if is_releasable_by(value, token) then",
		New:  "if value then",

		Package: root, Run: "TestReleaseComparesToken",
	},
	{
		Name: "Break frees the key immediately",
		File: "lua/break.lua",
		Old:  "reason, ttl_ms)",
		New:  "reason, 1)",

		Package: clienttest, Run: conformance + "Break_frees_the_lock_when_its_holder_releases",
	},
}
