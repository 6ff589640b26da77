package mutants

// waitingMutants cover waiters without pub/sub, and the error at the end of a
// wait.
var waitingMutants = []Mutant{
	{
		Name: "no pause for Lockers without subscriptions",
		File: "internal/coordinator/pollers.go",
		Old:  "return sched.MaxDelay",
		New:  "return 0 * sched.MaxDelay",

		Package: coordinator, Run: "TestLockerWithoutPubSubLetsOthersIn",
	},
	{
		Name: "busy time restarts with each lease",
		File: "internal/lease/handoff.go",
		Old:  "busyBefore: t.Busy,",
		New:  "",

		Package: coordinator, Run: "TestLockerWithoutPubSubPausesAfterBusySecond",
	},
	{
		Name: "pause for pollers takes the whole wait",
		File: "internal/coordinator/pollers.go",
		Old:  "time.Until(end)/2",
		New:  "time.Until(end)",

		Package: coordinator, Run: "TestLockerWithoutPubSubPausesAfterBusySecond",
	},
	{
		Name: "pause for pollers outlasts the refusal",
		File: "internal/coordinator/subscribe.go",
		Old:  "a.noPubSub.Delete(a.request.Key.Lock)",
		New:  "",

		Package: coordinator, Run: "TestLockerStopsPausingWhenPubSubIsAllowed",
	},
}
