package runbooks

import (
	"fmt"
	"os"
	"regexp"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/lock/lock"
	"github.com/lock/lock/internal/redistest"
)

// find returns the first group of pattern in a file.
func find(t *testing.T, path, pattern string) string {
	t.Helper()
	text, err := os.ReadFile(path)
	require.NoError(t, err)
	found := regexp.MustCompile(pattern).FindSubmatch(text)
	require.NotNil(t, found, "%s has no match for %s", path, pattern)
	return string(found[1])
}

const replicationPage, operationsPage = "../../docs/replication.md", "../../docs/operations.md"

func TestShopFollowsManual(t *testing.T) {
	code := func(path string) []string {
		text := find(t, path, `(?s)(strict := \[\]lock.Option.*?rwlock.New.*?\n)`)
		text = regexp.MustCompile(`//.*`).ReplaceAllString(text, "")
		return strings.Fields(strings.NewReplacer(":=", "=", "{app}", "app").Replace(text))
	}
	require.Equal(t, code(replicationPage), code("shop_test.go"))
}

func TestShopSurvivesMaintenance(t *testing.T) {
	var wg sync.WaitGroup // the cases mostly wait, so -parallel should not limit them
	for setting, p := range map[string]procedure{"down-after-milliseconds": sentinel, "cluster-node-timeout": cluster} {
		ms, err := strconv.Atoi(find(t, replicationPage, setting+` (\d+)\n`))
		require.NoError(t, err)
		for name, test := range map[string]func(*shop){
			"replica killed": killReplica, "rolling restart": p.restartUnderShop, "primary killed": killPrimary,
			"primary restarts slowly": restartPrimarySlowly,
		} {
			wg.Go(func() {
				t.Run(p.command+"/"+name, func(t *testing.T) {
					s := p.startTuned(t, time.Duration(ms)*time.Millisecond)
					for _, server := range s.servers { // the default, which redistest overrides
						s.do(server, "CONFIG", "SET", "repl-diskless-sync-delay", 5)
					}
					sh, closeShop := s.openShop()
					sh.requireNoFailure("first deployment")
					test(sh)
					closeShop()
				})
			})
		}
	}
	wg.Wait()
}

func killReplica(sh *shop) {
	sh.servers[1].Kill()
	sh.awaitFailed(1)
	sh.requireJobRenewed()
	sh.requireNoFailure("replica killed")
}

// restartUnderShop follows the manual's rolling restart.
func (p procedure) restartUnderShop(sh *shop) {
	sh.restartReplicas(sh.servers[1:]...)
	sh.requireNoFailure("replicas restarted")
	sh.awaitFailed(0)
	if sh.sentinels != nil { // the script would refuse to switch
		sh.awaitSentinelLinks()
	}
	sh.saveRoles(sh.run(p.command, switched))
	sh.awaitNewPrimary()
	sh.restartReplicas(sh.servers[0])
	sh.requireNoFailure("switchover, and former primary restarted")
}

func killPrimary(sh *shop) {
	began := time.Now()
	sh.servers[0].Kill()
	sh.checkFailover("primary killed", began)
}

// restartPrimarySlowly lets the primary load its data until the job has outlived its lease.
func restartPrimarySlowly(sh *shop) {
	began, job := time.Now(), sh.job.Load()
	if sh.sentinels != nil { // package guides checks that the manual's start delay outlasts this failover
		killPrimary(sh)
	}
	finish := sh.servers[0].RestartSlowly(sh.t)
	if sh.sentinels == nil {
		sh.checkFailover("primary restarted", began)
	}
	select {
	case <-job.Context().Done():
	case <-time.After(time.Until(began.Add(longPeriod))):
	}
	sh.requireNoFailure("former primary loading")
	finish()
	sh.awaitNewPrimary()
	sh.requireNoFailure("former primary back")
}

// checkFailover checks how long requests pause for a failover.
func (sh *shop) checkFailover(event string, began time.Time) {
	sh.t.Helper()
	sh.awaitFailover()
	failover := time.Since(began)
	pause, failures := sh.outcome(fmt.Sprintf("%s, failover %.2f s", event, failover.Seconds()))
	assert.Less(sh.t, pause, failover+shortPeriod+discovery)
	for _, err := range failures { // holders may lose their short leases
		require.NotContains(sh.t, err.Error(), "lock: acquire", "the wait does not cover the failover")
	}
}

// restartReplicas restarts each server, and waits for no longer than the manual says.
func (s *site) restartReplicas(replicas ...*redistest.Server) {
	s.t.Helper()
	ready := find(s.t, operationsPage, "wait until `INFO replication` on that replica shows `(.*?)`")
	for _, replica := range replicas {
		s.restart(replica)
		s.await(func(c *assert.CollectT) {
			require.Contains(c, s.admins[replica].Info(s.t.Context(), "replication").Val(), ready)
		})
	}
}

// Each replica loads its data for longer than a TTL, while the primary already
// lists it as online.
func TestRollingRestartWaitsForLoadingReplica(t *testing.T) {
	t.Parallel()
	const ttl, keys, perKey = 10 * time.Second, 2400, 5 * time.Millisecond
	s := standaloneSite(t, redistest.Redis7)
	s.do(s.servers[0], "CONFIG", "SET", "repl-backlog-size", "16kb") // forces a full copy
	for i := range keys {
		s.do(s.servers[0], "SET", i, strings.Repeat("x", 100))
	}
	for _, replica := range s.servers[1:] {
		s.do(replica, "CONFIG", "SET", "key-load-delay", perKey.Microseconds())
		s.do(replica, "CONFIG", "REWRITE")
	}
	requireNoLoss := s.startService(lock.WithGracePeriod(ttl), lock.WithMajority(3))
	began := time.Now()
	s.restartReplicas(s.servers[1:]...)
	require.Greater(t, time.Since(began), 2*ttl, "the replicas did not load slowly")
	requireNoLoss()
}
