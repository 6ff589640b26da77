package mutants

// serverMutants cover which servers and which stored values a script believes.
var serverMutants = []Mutant{
	{
		Name: "replica recognized only by READONLY",
		File: "lua/lib/replica.lua",
		Old:  "  return reply\n",
		New:  "  return string.find(reply.err, 'READONLY') and reply or nil\n",

		Package: clienttest, Run: "TestLaggingFormerPrimaryGivesNoVerdict/valkey9",
	},
	{
		Name: "any number after a token taken for an owner suffix",
		File: "lua/lib/value.lua",
		Old:  "#seconds >= MIN_TIME_DIGITS",
		New:  "true",

		Package: clienttest, Run: "TestClaimSparesForeignValueThatBeginsWithToken",
	},
	{
		Name: "any text allowed after a mark",
		File: "lua/lib/value.lua",
		Old:  "string.sub(value, 1, #marked + 1) == marked .. '\\n'",
		New:  "string.sub(value, 1, #marked) == marked",

		Package: clienttest, Run: "TestClaimSparesForeignValueThatBeginsWithToken",
	},
}
