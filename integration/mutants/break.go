package mutants

// breakMutants cover the handling of locks revoked by Break.
var breakMutants = []Mutant{
	{
		Name: "Break frees the key immediately",
		File: "lua/break.lua",
		Old:  "reason, ttl_ms)",
		New:  "reason, 1)",

		Package: clienttest, Run: conformance + "Break_frees_the_lock_when_its_holder_releases",
	},
	{
		Name: "release does not recognize a broken lock",
		File: "lua/lib/releasable.lua",
		Old:  "is_held_by(value, token) or has_mark(value, token, MARK_BROKEN)",
		New:  "is_held_by(value, token)",

		Package: clienttest,
		Run:     conformance + "Release_succeeds_before_a_break_is_noticed",
	},
	{
		Name: "ticket of a broken lock leaves its key",
		File: "handover.go",
		Old:  "_, err := l.core.store.Release(ctx, r)\n\t\treturn err",
		New:  "return nil",

		Package: clienttest, Run: "TestTicketOfBrokenLock",
	},
}
