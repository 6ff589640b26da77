package main

import (
	"context"
	"flag"
	"fmt"
	"maps"
	"math/rand/v2"
	"net"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/lock/lock"
	"github.com/lock/lock/internal/redistest"
	"github.com/lock/lock/internal/testenv"
)

// A seed decides the messages, and the draws that place the faults. The order in
// which the workers run differs between runs, so repeat a seed to reproduce a failure.
var seeds = flag.Uint64("seeds", 1, "how many seeds TestBalancesUnderFaults runs on each client")

func TestBalancesUnderFaults(t *testing.T) {
	t.Parallel()
	for _, client := range []client{defaultClient, cachingClient, poolOfTwo, readOnlyCluster} {
		t.Run(string(client), func(t *testing.T) {
			t.Parallel()
			servers := startServers(t, client)
			for seed := range *seeds {
				t.Run(fmt.Sprint(seed), func(t *testing.T) {
					tr := runTrial(t, servers, config{Client: client}, seed)
					want, got := tr.balances()
					assert.Equal(t, want, got)
					tr.checkOutcomes(got)
				})
			}
		})
	}
}

// The first seed nearly always shows a defect. The others are for a busy machine.
func TestBalancesAreWrongWithDefect(t *testing.T) {
	t.Parallel()
	for _, defect := range []defect{withoutWatch, withoutID} {
		t.Run(string(defect), func(t *testing.T) {
			t.Parallel()
			servers := startServers(t, defaultClient)
			for seed := range uint64(10) {
				want, got := runTrial(t, servers, config{Client: defaultClient, Defect: defect}, seed).balances()
				if !maps.Equal(want, got) {
					t.Logf("seed %d: the balances are %v instead of %v", seed, got, want)
					return
				}
			}
			t.Error("no trial has noticed the defect")
		})
	}
}

// startServers returns a primary, and for a cluster also a replica that applies no writes.
func startServers(t *testing.T, c client) []*redistest.Server {
	redistest.WithoutRace(t, "the workers would be too slow for their TTL, and are killed before they report a race")
	if c != readOnlyCluster {
		return []*redistest.Server{redistest.Start(t, redistest.Redis7)}
	}
	cluster := redistest.StartCluster(t, redistest.Redis7, 1)
	primary := cluster.Servers[0]
	replica := cluster.StartReplica(t, primary)
	rdb, id := primary.Client(t), testenv.Must(replica.Client(t).ClusterMyID(t.Context()).Result())
	require.Eventually(t, func() bool { // only then does a client read from the replica
		return strings.Contains(fmt.Sprint(rdb.Do(t.Context(), "CLUSTER", "SLOTS").Val()), id)
	}, time.Minute, 10*time.Millisecond)
	require.NoError(t, replica.Client(t).Do(t.Context(), "CLIENT", "PAUSE", time.Hour.Milliseconds(), "WRITE").Err())
	return []*redistest.Server{primary, replica}
}

// The rich accounts can pay for all transfers, and the poor ones only for some.
var opening = map[string]int64{"rich0": 1e6, "rich1": 1e6, "poor0": 50, "poor1": 0}

const (
	workers   = 4
	transfers = 100
)

// A trial sends transfers to worker processes, and injects faults into their commands.
type trial struct {
	bank
	sent map[string]transfer // by ID
	logs [workers]output

	mu       sync.Mutex // guards all below
	random   *rand.Rand
	skip     map[string]int // by fault: how many of its commands pass before it happens
	happened map[string]int // by fault
}

// A fault can happen at any of some commands.
type fault struct {
	name     string
	commands []string
	oneIn    int              // on average
	signal   os.Signal        // for the worker, or nil
	action   redistest.Action // for the command
}

// A paused worker's command arrives after its lease has ended, as if the pause had
// begun just after the worker last checked its context.
var faults = []fault{
	{"pause before the read", []string{"WATCH", "MGET"}, 80, redistest.SIGSTOP, redistest.DelayRequest(pause)},
	{"pause before the write", []string{"MULTI"}, 15, redistest.SIGSTOP, redistest.DelayRequest(pause)},
	{"lost reply to the write", []string{"EXEC"}, 20, nil, redistest.DropReply()},
	{"other lost reply", []string{"WATCH", "MGET", "XACK", "XREADGROUP", "EVALSHA"}, 100, nil, redistest.DropReply()},
	{"kill before a command", []string{"MGET", "EXEC", "XACK"}, 80, os.Kill, redistest.Refuse()},
	{"kill after the write", []string{"EXEC"}, 40, os.Kill, redistest.DropReply()},
}

const pause = 2 * shortTTL

// runTrial returns once every transfer is reported and every message is acknowledged.
func runTrial(t *testing.T, servers []*redistest.Server, c config, seed uint64) *trial {
	tr := &trial{
		bank: bank{t, servers[0].Client(t)}, sent: map[string]transfer{},
		random: rand.New(rand.NewPCG(seed, 1)), skip: map[string]int{}, happened: map[string]int{},
	}
	for _, f := range faults {
		tr.skip[f.name] = tr.random.IntN(f.oneIn)
	}
	require.NoError(t, tr.rdb.FlushAll(t.Context()).Err())
	for account, balance := range opening {
		tr.set(account, fmt.Sprint(balance))
	}
	ctx, stop := context.WithCancel(t.Context())
	var running sync.WaitGroup
	defer running.Wait()
	defer stop()
	for i := range workers {
		var current atomic.Pointer[os.Process]
		c := c
		c.Addr, c.Proxies = servers[0].Addr(), map[string]string{}
		for _, server := range servers {
			c.Proxies[server.Addr()] = tr.startProxy(server, &current)
		}
		running.Go(func() { tr.keepRunning(ctx, c, &current, &tr.logs[i]) })
	}
	tr.sendAll(rand.New(rand.NewPCG(seed, 2)))
	tr.awaitIdle()
	tr.awaitReports()
	tr.mu.Lock()
	defer tr.mu.Unlock()
	require.Len(t, tr.happened, len(faults), "a fault never happened")
	t.Log(tr.happened)
	return tr
}

// keepRunning starts a worker, and another whenever it has been killed.
func (tr *trial) keepRunning(ctx context.Context, c config, current *atomic.Pointer[os.Process], out *output) {
	for {
		cmd, err := startProcess(ctx, c, out)
		if ctx.Err() != nil && err != nil || !assert.NoError(tr.t, err) {
			return
		}
		current.Store(cmd.Process)
		_ = cmd.Wait()
		if !assert.False(tr.t, cmd.ProcessState.Exited(), "a worker has exited:\n%s", out) {
			return
		}
	}
}

// startProxy returns the address of a proxy that injects the faults of one worker.
func (tr *trial) startProxy(server *redistest.Server, worker *atomic.Pointer[os.Process]) string {
	proxy := redistest.ProxyTo(tr.t, server.Addr())
	for _, f := range faults {
		proxy.On(func(args []string) bool {
			process := worker.Load()
			if process == nil || !redistest.Cmd(f.commands...)(args) || !tr.due(f) {
				return false
			}
			if f.signal != nil {
				_ = process.Signal(f.signal) // it may have been killed
			}
			if f.signal == redistest.SIGSTOP {
				time.AfterFunc(pause, func() { _ = process.Signal(redistest.SIGCONT) })
			}
			return true
		}, f.action)
	}
	return proxy.Listen(tr.t)
}

// due reports whether f happens at the current command.
func (tr *trial) due(f fault) bool {
	tr.mu.Lock()
	defer tr.mu.Unlock()
	if tr.skip[f.name]--; tr.skip[f.name] >= 0 {
		return false
	}
	tr.skip[f.name] = f.oneIn/2 + tr.random.IntN(f.oneIn)
	tr.happened[f.name]++
	return true
}

// sendAll sends the transfers, and repeats some of them at once and some later.
func (tr *trial) sendAll(random *rand.Rand) {
	accounts := []string{"rich0", "rich1", "poor0", "poor1"}
	send := func(t transfer) {
		tr.send(fmt.Sprintf("id %s from %s to %s amount %d", t.id, t.from, t.to, t.amount))
	}
	for range transfers {
		pair := random.Perm(len(accounts))
		t := transfer{fmt.Sprint(len(tr.sent)), accounts[pair[0]], accounts[pair[1]], 1 + random.Int64N(100)}
		tr.sent[t.id] = t
		send(t)
		switch random.IntN(8) {
		case 0:
			send(t)
		case 1:
			send(tr.sent[fmt.Sprint(random.IntN(len(tr.sent)))])
		}
	}
}

// outcomes returns the different outcomes that the workers have reported for each ID.
func (tr *trial) outcomes() map[string]map[string]bool {
	all := map[string]map[string]bool{}
	for i := range tr.logs {
		for _, r := range tr.logs[i].reports() {
			if all[r.id] == nil {
				all[r.id] = map[string]bool{}
			}
			all[r.id][r.outcome] = true
		}
	}
	return all
}

// awaitReports waits until the logs have arrived through their pipes.
func (tr *trial) awaitReports() {
	reported := func() bool { return len(tr.outcomes()) == len(tr.sent) }
	require.Eventually(tr.t, reported, time.Minute, 10*time.Millisecond, "a transfer is not reported")
}

// balances returns the balances that the accepted transfers imply, and the stored ones.
func (tr *trial) balances() (want, got map[string]int64) {
	want, got = maps.Clone(opening), map[string]int64{}
	for id, outcomes := range tr.outcomes() {
		if t := tr.sent[id]; outcomes["applied"] {
			want[t.from] -= t.amount
			want[t.to] += t.amount
		}
	}
	for account := range opening {
		got[account] = testenv.Must(tr.rdb.Get(tr.t.Context(), balanceKey(account)).Int64())
	}
	return want, got
}

// checkOutcomes checks that no outcome has changed, and that only poor accounts were refused.
func (tr *trial) checkOutcomes(balances map[string]int64) {
	for account, balance := range balances {
		assert.GreaterOrEqual(tr.t, balance, int64(0), account)
	}
	for id, outcomes := range tr.outcomes() {
		stored := tr.get(outcomeKey(id))
		assert.Equal(tr.t, map[string]bool{stored: true}, outcomes, "transfer %s", id)
		if strings.HasPrefix(tr.sent[id].from, "rich") {
			assert.Equal(tr.t, "applied", stored, "transfer %s", id)
		}
	}
}

// The replica has the delivery, but not the transaction. An acknowledgement that reached
// it would lose the transfer.
func TestFailoverBeforeAcknowledgementKeepsMessage(t *testing.T) {
	t.Parallel()
	ctx, old := t.Context(), redistest.Start(t, redistest.Redis7)
	next := old.StartReplica(t)
	b := newBank(t, old.Client(t))
	b.send(thirty)
	require.NoError(t, b.rdb.XGroupCreate(ctx, stream, group, "0").Err())
	message := testenv.Must((&worker{rdb: b.rdb}).readNew(ctx))[0]
	old.AwaitReplica(t)
	promoted := bank{t, next.Client(t)}
	require.NoError(t, promoted.rdb.Do(ctx, "REPLICAOF", "NO", "ONE").Err())

	var primary atomic.Pointer[redistest.Server]
	primary.Store(old)
	rdb := old.Client(t, func(o *redis.Options) {
		o.Dialer = func(ctx context.Context, network, _ string) (net.Conn, error) {
			return new(net.Dialer).DialContext(ctx, network, primary.Load().Addr())
		}
	})
	rdb.AddHook(testenv.Hook(func(_ context.Context, cmd redis.Cmder, send func() error) error {
		if cmd.Name() == "xack" && primary.Swap(next) == old {
			old.Kill()
		}
		return send()
	}))
	w := &worker{rdb: rdb, locker: lock.New(rdb), approve: approveAll}
	defer testenv.Settle(t, w.locker)
	require.Error(t, w.handle(ctx, message))
	promoted.requireBalances("100", "0")
	require.False(t, promoted.idle())

	require.NoError(t, w.handle(ctx, message))
	promoted.requireBalances("70", "30")
	require.True(t, promoted.idle())
}
