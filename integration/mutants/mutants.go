// Package mutants lists faulty variants of the library for mutation testing.
// Each breaks one rule with a minimal edit to the Go or Lua source, and names a
// test that must fail as a result.
//
// A mutant costs a build and upkeep, so it belongs here only if it breaks
// exclusion or fences. With its edit, some execution must have one of these:
//
//   - two holders, too many permits, or a reader beside a writer
//   - a holder whose context outlives its key, or leaves it no time to stop
//   - another holder's key deleted or overwritten
//   - Once's work, a claim or a ticket granted twice
//   - a pause after a restart, a grace period, a wait for replicas or a majority bypassed
//   - a name locked for a long claim's whole TTL, although nobody has that claim
//   - a fence that repeats, falls or is wrongly accepted
//
// Rules of progress, order, errors, logs, cost, time limits, cleanup and
// availability need only their tests.
//
// These tests check further safety rules, whether or not a mutant names them:
//
//   - A reply that another caller inherits counts from the send (ownedSeries.awaitFlight):
//     TestNextHeadGetsReplyUnderLeaseFromSend
//   - A command is sent at most once (Message.NoRetry): TestProcessSendsAtMostOnce
//   - A context's cause is never taken for a reply (isContextCause): TestContextCauseNotMistakenForReply
//   - An acquire with an unknown outcome is rolled back, for up to a TTL (attemptSeries.rollBack):
//     TestCleanupStopsAfterTTL
//   - A missing key after an unanswered delete is no loss (releaseOutcome): TestReleaseOutcome
//   - Reentry fails at once (Locker.isHeldBy): TestAcquireRejectsReentry
//   - A Lock that is garbage-collected keeps its lease (Lease.TakeLeak): TestLeakedLockStaysHeld
//   - Fences rise across handoffs (Grant.HandOff): TestHandoffFencesRiseDespiteLostReplies
//   - An unreplicated grant is not used (Store.requireReplicas): TestReplicasGuardEveryWayToTheNextHolder
//   - A semaphore has no more holders than permits (semaphore/lua/storage/lock.lua):
//     TestAcquireUnderContentionInVirtualTime
//   - The keys of a name share a hash slot (internal/schema): FuzzKeysShareSlotAndAreReversible
//
// To try only the mutants that edit certain files or directories:
//
//	go -C integration test -count=1 -timeout 0 ./mutants -files lock.go,internal/lease
package mutants

import "slices"

// Mutant is a faulty variant and the test that catches it.
type Mutant struct {
	Name string // describes the fault

	File, Old, New string // a single edit; see Edit
	Edits          []Edit // several edits, applied in order, instead of the above

	Package string // the test's package, relative to the module root
	Run     string // the test's name, or a subtest's slash-separated path
	Says    string // if set, the test's output must contain this
}

// Edit replaces Old, which must occur exactly once in File, with New. File is
// relative to the root of the library's module.
type Edit struct{ File, Old, New string }

// All returns the edits of m.
func (m *Mutant) All() []Edit {
	if len(m.Edits) > 0 {
		return m.Edits
	}
	return []Edit{{m.File, m.Old, m.New}}
}

// Values of Mutant.Package.
const (
	root        = "."
	clienttest  = "./internal/clienttest"
	coordinator = "./internal/coordinator"
	lease       = "./internal/lease"
	redisstore  = "./internal/redisstore"
	restart     = "./internal/restart"
	simulation  = "./integration/simulation"
	schema      = "./internal/schema"
	transport   = "./internal/transport"
	redlock     = "./redlock"
	rwlock      = "./rwlock"
	semaphore   = "./semaphore"
)

// Prefixes of the conformance suite's subtests.
const (
	conformance             = "TestConformanceOnMiniredisInVirtualTime/ContextTimeoutEnabled=false/"
	conformanceWithTimeouts = "TestConformanceOnMiniredisInVirtualTime/ContextTimeoutEnabled=true/"
)

// All lists every mutant.
var All = slices.Concat(
	acquireMutants,
	claimMutants,
	durabilityMutants,
	fenceMutants,
	handoffMutants,
	leaseMutants,
	lingerMutants,
	onceMutants,
	queueMutants,
	redlockMutants,
	releaseMutants,
	restartMutants,
	rwlockMutants,
	semaphoreMutants,
	serverMutants,
	transportMutants,
)
