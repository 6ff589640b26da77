//go:build linux

package main

import (
	"context"
	"encoding/json"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/lock/lock"
	"github.com/lock/lock/internal/redistest"
	"github.com/lock/lock/internal/testenv"
	"github.com/lock/lock/rwlock"
	"github.com/lock/lock/semaphore"
)

// finding is a line of lock doctor --json.
type finding struct{ Level, What, Why, Do string }

func TestDoctorProbe(t *testing.T) {
	out := newShell(t).expect(`lock doctor --probe`, 0, "excluded a second caller", "may use semaphores")
	require.NotContains(t, out, "may not")
}

func TestDoctorSuggestsSufficientACL(t *testing.T) {
	s := newShell(t)
	s.use(redistest.Start(t, redistest.Redis7))
	admin, service := s.server.Client(t), testenv.User(t, s.server, "service")
	for line := range strings.Lines(s.expect(`lock --json doctor --as service`, exitFailure)) {
		var f finding
		require.NoError(t, json.Unmarshal([]byte(line), &f))
		if strings.HasPrefix(f.What, "service may") {
			var args []any
			for word := range strings.FieldsSeq(f.Do) {
				args = append(args, word)
			}
			require.NoError(t, admin.Do(t.Context(), args...).Err(), f)
		}
	}
	require.NotContains(t, s.expect(`lock doctor --as service`, 0), "may not")

	nothing := func(context.Context) error { return nil }
	var wg sync.WaitGroup
	for _, fencing := range []lock.Option{lock.WithFencing(), lock.WithClockFencing()} {
		read, write := rwlock.New(service, fencing)
		for _, l := range []*lock.Locker{lock.New(service, fencing), semaphore.New(service, 1, fencing), read, write} {
			wg.Go(func() {
				for range 50 {
					assert.NoError(t, l.With(lock.WithPrefix(s.prefix)).Do(t.Context(), "j", nothing))
				}
				assert.NoError(t, l.Wait(t.Context()))
			})
		}
	}
	wg.Wait()
	s.expect(`REDIS_URL=service:secret@$ADDR lock run j lock run --permits 2 k lock ls`, 0, "held(1/2)")
	s.expect(`REDIS_URL=service:secret@$ADDR lock run -s j lock run -x --fence k lock ls`, 0,
		"held(read)", "held(write)")
	s.expect(`REDIS_URL=service:secret@$ADDR lock run -n --grace-period 1h --replicas 1 j true`,
		exitGracePeriod)
	for _, entry := range testenv.Must(admin.ACLLog(t.Context(), 10).Result()) {
		t.Errorf("refused: %+v", entry)
	}
}

func TestDoctorAdviceFitsCause(t *testing.T) {
	s := newShell(t)
	s.use(redistest.Start(t, redistest.Redis7))
	for _, command := range []string{"ping", "eval", "info", "acl"} {
		testenv.User(t, s.server, "no"+command, "+@all", "~*", "&*", "-"+command)
	}
	without := func(command string) string {
		return "-u " + redistest.Start(t, redistest.Redis7, "--rename-command", command, "").Addr()
	}
	for _, c := range []struct{ flags, want, wrong string }{
		{"-u noping:secret@$ADDR", "Allow the refused command", "network"},
		{"-u noping:wrong@$ADDR", "check the user and password", "network"},
		{"-u $ADDR/99", "out of range", "network"},
		{"-u noeval:secret@$ADDR", "Allow EVAL", "INFO and TIME"},
		{"-u noinfo:secret@$ADDR", "Run it as an administrator.", "configuration"},
		{"-u noacl:secret@$ADDR", "as an administrator with --as noacl", "Redis 7"},
		{"--as nobody", "Check the name after --as", "administrator"},
		{without("INFO"), "server's configuration", "administrator"},
		{without("ACL"), "can be disabled", "administrator"},
		{without("LPOS"), "lacks that command", "administrator"},
		{"-u " + redistest.Shared(t, redistest.Redis6).Addr(), "came with Redis 7", "administrator"},
	} {
		assert.NotContains(t, s.expect("lock doctor "+c.flags+"; true", 0, c.want), c.wrong, c.flags)
	}
}

// CLUSTER SHARDS can hang a node, so the advice must not name it.
func TestDoctorSuggestsClusterNodesForMissingSlots(t *testing.T) {
	s := newShell(t)
	node := redistest.StartNode(t, redistest.Redis7)
	s.use(node)
	require.NoError(t, node.Client(t).ClusterAddSlotsRange(t.Context(), 0, 100).Err())
	out := s.expect(`lock doctor --cluster`, exitFailure, "does not serve all slots", "CLUSTER NODES")
	require.NotContains(t, out, "SHARDS")
}

func TestDoctorSlowReplyIsNotWrongClock(t *testing.T) {
	s := newShell(t)
	s.proxy().On(redistest.Cmd("TIME"), redistest.DelayReply(1100*time.Millisecond))
	require.NotContains(t, s.expect(`lock doctor`, 0), "clock differs")
}

func TestDoctorFullServer(t *testing.T) {
	for _, version := range []redistest.Kind{redistest.Redis7, redistest.Redis8} {
		t.Run(string(version), func(t *testing.T) { testDoctorFullServer(t, version) })
	}
}

func testDoctorFullServer(t *testing.T, version redistest.Kind) {
	s := newShell(t)
	s.use(redistest.Start(t, version, "--maxmemory", "1gb"))
	require.NotContains(t, s.expect(`lock doctor`, 0), "is full")
	admin := s.server.Client(t)
	require.NoError(t, admin.Set(t.Context(), "data", "x", 0).Err())
	require.NoError(t, admin.ConfigSet(t.Context(), "maxmemory", "1").Err())
	for _, policy := range []string{"noeviction", "volatile-lru"} {
		require.NoError(t, admin.ConfigSet(t.Context(), "maxmemory-policy", policy).Err())
		s.expect(`lock doctor`, exitFailure, "the server is full")
	}
}
