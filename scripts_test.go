package lock_test

import (
	"context"
	"fmt"
	"math/rand/v2"
	"net"
	"os"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/lock/lock"
	"github.com/lock/lock/driver"
	"github.com/lock/lock/internal/redistest"
	"github.com/lock/lock/internal/schema"
	"github.com/lock/lock/internal/script"
	"github.com/lock/lock/internal/testenv"
)

func TestScriptsReloadAfterFlushOnEveryPath(t *testing.T) {
	server := redistest.Start(t, redistest.Redis7)
	rdb := server.Client(t)
	flush := func() { require.NoError(t, rdb.ScriptFlush(t.Context()).Err()) }
	l := lock.New(server.Client(t), lock.WithFencing(), lock.WithTTL(600*time.Millisecond))
	lk := testenv.Acquire(t, l, "n")
	flush()
	first := lk.Deadline()
	renewed := func() bool { return lk.Deadline().After(first) }
	require.Eventually(t, renewed, 10*time.Second, 10*time.Millisecond)
	flush()
	require.NoError(t, lk.Extend(t.Context(), time.Minute))
	flush()
	testenv.Release(t, lk)
	require.Zero(t, rdb.Exists(t.Context(), "lock:n").Val())
	flush()
	testenv.Release(t, testenv.Acquire(t, l.With(lock.WithMinHold(time.Millisecond)), "n"))
}

func TestLockSurvivesRestartWithData(t *testing.T) {
	server := redistest.Start(t, redistest.Redis7, "--appendonly", "yes", "--appendfsync", "always")
	l := lock.New(server.Client(t), lock.WithFencing(), lock.WithTTL(5*time.Second))
	lk := testenv.Acquire(t, l, "n")
	server.Kill()
	server.Restart(t)
	extended := func() bool { return lk.Extend(t.Context(), time.Minute) == nil }
	require.Eventually(t, extended, 10*time.Second, 50*time.Millisecond)
	require.NoError(t, lk.Release(t.Context()))
	next := testenv.Acquire(t, l, "n")
	require.Greater(t, next.Fence(), lk.Fence())
	testenv.Release(t, next)
}

func TestACLDenialInScriptLeavesNoLock(t *testing.T) {
	server := redistest.Shared(t, redistest.Redis7)
	noIncr := testenv.User(t, server, "noincr", "resetchannels", "-@all", "+hello", "+client",
		"+set", "+get", "+pttl", "+pexpire", "+del", "+evalsha", "+eval", "~*")
	_, err := lock.New(noIncr, lock.WithFencing()).Acquire(t.Context(), "denied")
	require.Error(t, err)
	require.NotErrorIs(t, err, lock.ErrUnknown)
	require.Zero(t, server.Client(t).Exists(t.Context(), "lock:denied").Val())

	noDel := testenv.User(t, server, "nodel", "resetchannels", "-@all", "+hello", "+client",
		"+set", "+get", "+pttl", "+pexpire", "+evalsha", "+eval", "~*")
	lk := testenv.Acquire(t, lock.New(noDel, lock.WithTTL(time.Second)), "nodel")
	err = lk.Release(t.Context())
	require.Error(t, err)
	require.NotErrorIs(t, err, lock.ErrLost)
	require.NotErrorIs(t, err, lock.ErrUnknown, "the delete was refused")
}

// luaSources returns the text of every Lua file by its path.
func luaSources(t *testing.T) map[string]string {
	t.Helper()
	sources := map[string]string{}
	for _, dir := range []string{"lua", "lua/*", "*/lua", "*/lua/*"} {
		files := testenv.Must(filepath.Glob(dir + "/*.lua"))
		require.NotEmpty(t, files, dir)
		for _, file := range files {
			sources[filepath.ToSlash(file)] = string(testenv.Must(os.ReadFile(file)))
		}
	}
	return sources
}

// Cluster routing and key-prefix hooks need every key to come from KEYS. So a
// command's key must be a plain variable named as one, and such a variable may
// be assigned only from KEYS and never concatenated.
func TestScriptsBuildNoKeys(t *testing.T) {
	command := regexp.MustCompile(`redis\.p?call\('([A-Z]+)'(?:, ([^,)]+))?`)
	assignment := regexp.MustCompile(`\w_key(?:, \w+)* = ([^{].*)`)
	n := 0
	for file, text := range luaSources(t) {
		for _, match := range command.FindAllStringSubmatch(text, -1) {
			n++
			switch match[1] {
			case "TIME", "PUBSUB", "INFO": // no key
			case "SPUBLISH", "PUBLISH":
				require.Equal(t, "channel", match[2], file)
			default:
				require.Regexp(t, `^(\w+_|sem\.|rw\.)?key$`, match[2], file)
			}
		}
		for _, match := range assignment.FindAllStringSubmatch(text, -1) {
			require.Contains(t, match[1], "KEYS", file)
		}
		require.NotRegexp(t, `(key|KEYS\[\S+\]) \.\.|\.\. ([\w.]*key|KEYS)\b`, text, file)
	}
	require.Greater(t, n, 15)
}

func TestLuaFilesFollowConventions(t *testing.T) {
	rdb := redistest.Shared(t, redistest.Redis7).Client(t)
	for file, text := range luaSources(t) {
		require.NoError(t, rdb.ScriptLoad(t.Context(), text).Err(), "%s parses alone", file)
		if filepath.Base(filepath.Dir(file)) == "lua" { // a script, not an included file
			require.Regexp(t, `(?s)-- Keys[:,].*-- Arguments[:,].*-- Replies:.*-- Retry:`, text, file)
		}

		// script.Load removes comments without parsing. A "--" in a string would
		// leave that string unterminated.
		require.NotRegexp(t, `\[=*\[`, text, "%s has a block comment or long string", file)
		stripped := regexp.MustCompile(`--.*`).ReplaceAllString(text, "")
		require.NoError(t, rdb.ScriptLoad(t.Context(), stripped).Err(), file)
	}
}

// What a reader sees of redis, KEYS and ARGV must be what Redis provides.
func TestScriptsLeaveTheirInputsAlone(t *testing.T) {
	for file, text := range luaSources(t) {
		require.NotRegexp(t, `local (\w+, )*(redis|KEYS|ARGV)\b`, text, "%s shadows a global", file)
		require.NotRegexp(t, `(?m)^\s*(redis|KEYS|ARGV)\S* = `, text, "%s changes a global", file)
		require.NotRegexp(t, `table\.(remove|insert)|ARGV\.\w`, text, file)
	}
}

func TestSemaphoreStorageDefinesSameFunctions(t *testing.T) {
	sources := luaSources(t)
	function := regexp.MustCompile(`(?m)^local function \w+\(`)
	n := 0
	for file, text := range sources {
		if strings.HasPrefix(file, "lua/storage/") {
			for _, declaration := range function.FindAllString(text, -1) {
				require.Contains(t, sources["semaphore/"+file], declaration, file)
				n++
			}
		}
	}
	require.Greater(t, n, 5)
}

// Clients in other languages send the calls of docs/protocol.md, and omit optional arguments.
func TestScriptsAcceptDocumentedCalls(t *testing.T) {
	onServers(t, func(t *testing.T, rdb redis.UniversalClient) {
		const (
			key, queue, counter = "lock:job", "queue:{lock:job}", "fence:{lock:job}:job"
			token, owner        = "6f0b1c52-7d1e-8a43-9c55-0e2f4b7a9d10", " 1797555017 web-1"
			entry               = token + " 10000 1 clock 1797555017 5 web-1lock:job:{lock:job}:3fa85f64"
		)
		ctx, one, all := t.Context(), []string{key}, []string{key, queue, counter}
		run := func(name string, keys []string, args ...any) any {
			text := script.Load(name, os.DirFS(".")).AppendCommand(nil, true)[1].(string)
			return testenv.Must(rdb.Eval(ctx, text, keys, args...).Result())
		}
		requireHeldThenFreed := func(release string, keys []string, args ...any) {
			t.Helper()
			require.Equal(t, token+owner, rdb.Get(ctx, key).Val())
			require.EqualValues(t, 1, run("renew", one, token, 10000))
			require.NotEqual(t, int64(0), run(release, keys, append([]any{token, "3fa85f64", key}, args...)...))
			require.Zero(t, rdb.Exists(ctx, key).Val())
		}
		defer rdb.Del(ctx, counter)

		require.Equal(t, "0", run("acquire", one, token, 10000, owner))
		requireHeldThenFreed("release", one)

		require.Equal(t, "1", run("acquire", []string{key, counter}, token, 10000, owner, 1, "counter"))
		requireHeldThenFreed("pass", all)

		// A grace period of 0 means that no key is an epoch key.
		require.Equal(t, "0", run("acquire", one, token, 10000, owner, 0, "", "", 0))
		require.EqualValues(t, 1, run("renew", one, token, 10000, 0, owner))
		require.IsType(t, []any{}, run("prolong", one, token, 10000, key, "", 0, 0, "", 0, owner))
		require.EqualValues(t, 0, run("release", one, "other", "3fa85f64", key, 0, 10000))
		require.EqualValues(t, 0, run("hold", one, "other", "3fa85f64", key, 10000, ":done", 0, 10000))
		requireHeldThenFreed("pass", all, "", "", 0, 10000)
		require.Equal(t, "1", rdb.Get(ctx, counter).Val())

		fence := run("enter", all, token, 10000, entry, "new", "clock", 1, "", owner)
		require.Equal(t, rdb.Get(ctx, counter).Val(), fence)
		require.Equal(t, []any{fence}, run("enter", all, token, 10000, entry, "again", "clock", 1, "", owner))
		requireHeldThenFreed("pass", all, "", "")
	})
}

func TestKeysShareClusterSlot(t *testing.T) {
	t.Parallel()
	cluster := redistest.SharedCluster(t)
	node := redis.NewClient(&redis.Options{Addr: cluster.Addrs()[0]})
	defer node.Close()
	var all []string
	for range 2000 {
		all = append(all, randomName())
	}
	pipe := node.Pipeline()
	var slots []*redis.IntCmd
	for i, name := range all {
		prefix := []string{"", "p:", "{t}:", "}"}[i%4]
		keys := []string{schema.LockKey(prefix, name), schema.FenceKey(prefix, name), name, schema.FenceMarkKey(name)}
		for _, key := range keys {
			slots = append(slots, pipe.ClusterKeySlot(t.Context(), key))
		}
	}
	_, err := pipe.Exec(t.Context())
	require.NoError(t, err)
	for i := 0; i < len(slots); i += 2 {
		require.Equal(t, slots[i].Val(), slots[i+1].Val(), "%q", slots[i].Args())
		require.EqualValues(t, slots[i].Val(), schema.Slot(slots[i].Args()[2].(string)))
	}
	l := lock.New(cluster.Client(t), lock.WithClockFencing())
	names := append(all[:100:100], "}", "}x", "{", "{}", "a}b{c", "{u1}:cart", "{{x}}")
	for _, name := range names {
		lk := testenv.Acquire(t, l, name)
		require.Positive(t, lk.Fence())
		require.NoError(t, lk.Extend(t.Context(), time.Minute))
		testenv.Release(t, lk)
	}
}

// randomName is short, and full of what could confuse a hash tag.
func randomName() string {
	parts := []string{"{", "}", "a", "lock:", "fence:", ":", "é", "\x00", "{}", "}{", "0", "xyz"}
	var b strings.Builder
	for range 1 + rand.N(6) {
		b.WriteString(parts[rand.N(len(parts))])
	}
	return b.String()
}

// replica starts a server that follows the primary.
func replica(t *testing.T, primary *redistest.Server) *redistest.Server {
	t.Helper()
	host, port, err := net.SplitHostPort(primary.Addr())
	require.NoError(t, err)
	r := redistest.Start(t, redistest.Redis7, "--replicaof", host+" "+port)
	rdb := r.Client(t)
	require.Eventually(t, func() bool {
		return strings.Contains(rdb.Info(t.Context(), "replication").Val(), "master_link_status:up")
	}, 30*time.Second, 20*time.Millisecond)
	return r
}

func TestReplicaReplyIsNotLoss(t *testing.T) {
	t.Parallel()
	primary := redistest.Start(t, redistest.Redis7)
	follower := replica(t, primary)
	ctx := t.Context()
	direct := primary.Client(t)
	require.NoError(t, direct.Set(ctx, "lock:another", "another", time.Hour).Err())
	awaitReplica(t, follower, "lock:another")

	behind := lock.NewStore(follower.Client(t))
	for _, name := range []string{"another", "missing"} {
		key := driver.Key{Lock: "lock:" + name}
		readOnly := func(err error) {
			t.Helper()
			require.ErrorContains(t, err, "READONLY", name)
			require.NotErrorIs(t, err, lock.ErrLost, name)
			require.NotErrorIs(t, err, lock.ErrHeld, name)
		}
		for _, keep := range []time.Duration{0, time.Minute} {
			_, err := behind.Release(ctx, driver.ReleaseRequest{Key: key, Token: "mine", TTL: time.Minute, Keep: keep})
			readOnly(err)
		}
		for _, grants := range []int{0, 1} {
			r := driver.RenewRequest{Key: key, Token: "mine", TTL: time.Minute, Grants: grants}
			behind.Renew(ctx, []driver.RenewRequest{r}, func(_ int, _ driver.RenewReply, err error) { readOnly(err) })
		}
		for _, again := range []bool{false, true} {
			r := driver.AcquireRequest{Key: key, Token: "mine", TTL: time.Minute, WantHolder: again}
			_, err := behind.Acquire(ctx, r)
			readOnly(err)
		}
	}
	require.Equal(t, "another", direct.Get(ctx, "lock:another").Val(), "the probe changed nothing")
	require.Greater(t, direct.PTTL(ctx, "lock:another").Val(), 50*time.Minute)

	ahead := lock.NewStore(direct)
	for _, name := range []string{"another", "missing"} {
		key := driver.Key{Lock: "lock:" + name}
		_, err := ahead.Release(ctx, driver.ReleaseRequest{Key: key, Token: "mine", TTL: time.Minute})
		require.ErrorIs(t, err, lock.ErrLost, name)
		for _, grants := range []int{0, 1} {
			r := driver.RenewRequest{Key: key, Token: "mine", TTL: time.Minute, Grants: grants}
			ahead.Renew(ctx, []driver.RenewRequest{r}, func(_ int, _ driver.RenewReply, err error) {
				require.ErrorIs(t, err, lock.ErrLost, name)
			})
		}
	}
	require.Equal(t, "another", direct.Get(ctx, "lock:another").Val())
	require.Greater(t, direct.PTTL(ctx, "lock:another").Val(), 50*time.Minute)
}

func awaitReplica(t *testing.T, follower *redistest.Server, key string) {
	t.Helper()
	rdb := follower.Client(t)
	copied := func() bool { return rdb.Exists(t.Context(), key).Val() == 1 }
	require.Eventually(t, copied, 30*time.Second, 10*time.Millisecond)
}

func TestClusterReadOnlyClientUsesPrimary(t *testing.T) {
	t.Parallel()
	cluster := redistest.SharedCluster(t)
	rdb := cluster.Client(t, func(o *redis.ClusterOptions) { o.ReadOnly, o.RouteRandomly = true, true })
	l := lock.New(rdb, lock.WithFencing())
	for i := range 20 {
		lk := testenv.Acquire(t, l, fmt.Sprint("replica-", i))
		require.NoError(t, lk.Extend(t.Context(), time.Minute))
		require.True(t, lk.Valid())
		testenv.Release(t, lk)
		require.False(t, lk.Valid())
	}
}

func TestFailoverLosesUnreplicatedLock(t *testing.T) {
	t.Parallel()
	primary := redistest.Start(t, redistest.Redis7)
	follower := redistest.Start(t, redistest.Redis7) // a replica that has received nothing
	var current atomic.Pointer[redistest.Server]
	current.Store(primary)
	proxy := redistest.NewProxy(t, func(ctx context.Context) (net.Conn, error) {
		var d net.Dialer
		return d.DialContext(ctx, "tcp", current.Load().Addr())
	})
	const TTL = 3 * time.Second
	l := lock.New(proxy.Client(t), lock.WithTTL(TTL), lock.WithFencing())
	lk := testenv.Acquire(t, l, "n")
	proxy.RefuseAll()
	current.Store(follower) // the failover
	proxy.Heal()
	other := testenv.Acquire(t, lock.New(follower.Client(t), lock.WithFencing()), "n")
	start := time.Now()
	<-lk.Context().Done()
	require.ErrorIs(t, context.Cause(lk.Context()), lock.ErrLost)
	require.Less(t, time.Since(start), TTL, "noticed at the next renewal")
	require.ErrorIs(t, lk.Release(t.Context()), lock.ErrLost)
	require.True(t, other.Valid(), "the new holder is unaffected")
	require.NoError(t, other.Extend(t.Context(), time.Minute))
	require.LessOrEqual(t, other.Fence(), lk.Fence(), "the counter is lost with the data")
	testenv.Release(t, other)
}

func TestOutOfMemoryRefusesNewLockKeepsHeld(t *testing.T) {
	server := redistest.Start(t, redistest.Redis7)
	rdb := server.Client(t)
	l := lock.New(server.Client(t), lock.WithFencing(), lock.WithTTL(time.Second))
	held, kept := testenv.Acquire(t, l, "held"), testenv.Acquire(t, l.With(lock.WithMinHold(time.Minute)), "kept")
	require.NoError(t, rdb.ConfigSet(t.Context(), "maxmemory", "1").Err())
	ctx, cancel := context.WithTimeout(t.Context(), 300*time.Millisecond)
	defer cancel()
	_, err := l.Acquire(ctx, "new")
	require.ErrorContains(t, err, "OOM")
	require.NotErrorIs(t, err, lock.ErrHeld)
	require.NoError(t, held.Extend(t.Context(), time.Minute))
	testenv.Release(t, held)
	testenv.Release(t, kept)
	require.Zero(t, rdb.Exists(t.Context(), "lock:new", "lock:held").Val())
	require.Greater(t, rdb.PTTL(t.Context(), "lock:kept").Val(), 50*time.Second, "WithMinHold still applies")
}

func TestWrongKeyTypeIsPermanentError(t *testing.T) {
	onServers(t, func(t *testing.T, rdb redis.UniversalClient) {
		require.NoError(t, rdb.LPush(t.Context(), "lock:list", "x").Err())
		for _, opts := range [][]lock.Option{nil, {lock.WithFencing()}} {
			l := lock.New(rdb, opts...)
			_, err := l.Acquire(t.Context(), "list")
			require.ErrorContains(t, err, "WRONGTYPE")
			require.NotErrorIs(t, err, lock.ErrUnknown)
		}
	})
}

func TestAcquireStopsOnPermanentStoreError(t *testing.T) {
	require.NoError(t, driver.Permanent(nil))
	err := driver.Permanent(os.ErrNotExist)
	require.ErrorIs(t, err, os.ErrNotExist)
	l := lock.NewWithStore(&failing{err: err})
	_, got := l.Acquire(t.Context(), "n") // returns although its context never ends
	require.ErrorIs(t, got, os.ErrNotExist)
	require.Panics(t, func() { lock.NewWithStore(uncomparable{}) })
}

// failing is a Store that always fails.
type failing struct{ err error }

func (f *failing) Acquire(context.Context, driver.AcquireRequest) (driver.AcquireReply, error) {
	return driver.AcquireReply{}, f.err
}

func (f *failing) Release(context.Context, driver.ReleaseRequest) (driver.ReleaseReply, error) {
	return driver.ReleaseReply{}, f.err
}

func (f *failing) Renew(_ context.Context, rs []driver.RenewRequest, done func(int, driver.RenewReply, error)) {
	for i := range rs {
		done(i, driver.RenewReply{}, f.err)
	}
}

func (f *failing) Listen(context.Context, driver.Key, func(string)) (func(), error) {
	return nil, f.err
}

func (f *failing) Wait(context.Context) error { return nil }

type uncomparable struct {
	lock.Store
	_ []int
}

func TestStoreAcquireReportsNearlyExpiredLease(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := redistest.Mini(t)
		require.NoError(t, m.Set("lock:n", "another"))
		m.SetTTL("lock:n", 10*time.Millisecond)
		time.Sleep(10*time.Millisecond - 100*time.Microsecond)
		r := driver.AcquireRequest{Key: driver.Key{Lock: "lock:n"}, Token: "mine", TTL: time.Minute, WantHolder: true}
		reply, err := lock.NewStore(redistest.MiniClient(t, m)).Acquire(t.Context(), r)
		require.ErrorIs(t, err, lock.ErrHeld)
		require.Equal(t, time.Millisecond, reply.Remaining)
	})
}

func TestOnceMarksDoneWhenOutOfMemory(t *testing.T) {
	t.Parallel()
	rdb := redistest.Start(t, redistest.Redis7).Client(t)
	l := lock.New(rdb)
	require.NoError(t, l.Once(t.Context(), "n", time.Hour, func(ctx context.Context) error {
		return rdb.ConfigSet(ctx, "maxmemory", "1").Err()
	}))
	require.NoError(t, rdb.ConfigSet(t.Context(), "maxmemory", "0").Err())
	err := lock.New(rdb).TryOnce(t.Context(), "n", time.Hour, func(context.Context) error { return nil })
	require.ErrorIs(t, err, lock.ErrDone)
}

// subscribe returns a confirmed sharded subscription.
func subscribe(t *testing.T, server *redistest.Server, channel string) *redis.PubSub {
	t.Helper()
	sub := server.Client(t).SSubscribe(t.Context(), channel)
	t.Cleanup(func() { _ = sub.Close() })
	_, err := sub.Receive(t.Context())
	require.NoError(t, err)
	return sub
}

// messages returns all that the primary has published on a channel so far.
func messages(t *testing.T, primary *redis.Client, sub *redis.PubSub, channel string) []string {
	t.Helper()
	require.NoError(t, primary.SPublish(t.Context(), channel, "end").Err())
	var all []string
	for {
		m, err := sub.ReceiveMessage(testenv.Within(t))
		require.NoError(t, err)
		if m.Payload == "end" {
			return all
		}
		all = append(all, m.Payload)
	}
}

func TestReleasePublishesOnlyFinalGrant(t *testing.T) {
	t.Parallel()
	primary := redistest.Start(t, redistest.Redis7)
	follower, admin := replica(t, primary), primary.Client(t)
	for name, rdb := range map[string]*redis.Client{
		"PUBSUB allowed": admin,
		"PUBSUB denied":  testenv.User(t, primary, "limited", "+@all", "-pubsub", "~*", "&*"),
	} {
		t.Run(name, func(t *testing.T) {
			ctx := t.Context()
			var key driver.Key
			key.Lock, key.Queue = schema.LockAndQueueKeys("", name)
			onReplica, onPrimary := subscribe(t, follower, "far"), subscribe(t, primary, "near")
			for _, waiter := range []string{"far", "dead", "near"} {
				entry := fmt.Sprintf("%s-token 1600 0  0 0 %s", waiter, waiter)
				require.NoError(t, admin.RPush(ctx, key.Queue, entry).Err())
			}
			store, release := lock.NewStore(rdb), driver.ReleaseRequest{Key: key, Token: "holder"}
			require.Eventually(t, func() bool { // a release in a fairness window grants nothing
				admin.Set(ctx, key.Lock, release.Token, time.Minute)
				reply, err := store.Release(ctx, release)
				return err == nil && reply.Passed
			}, 5*time.Second, 50*time.Millisecond)

			require.Equal(t, "near-token", admin.Get(ctx, key.Lock).Val())
			skipped := messages(t, admin, onReplica, "far")
			require.NotContains(t, strings.Join(skipped, "\n"), "far-token")
			require.Contains(t, skipped, "try")

			granted := messages(t, admin, onPrimary, "near")
			fields := strings.Fields(granted[len(granted)-1])
			require.Equal(t, []string{"near-token", "+1600", "0"}, fields)
			require.Equal(t, 1600, testenv.Must(strconv.Atoi(fields[1])), "as older waiters read it")
		})
	}
}

// A replica may lag behind a grant, whose deadline counts from the last check.
func TestEnterRefusedByReplica(t *testing.T) {
	t.Parallel()
	ctx, primary := t.Context(), redistest.Start(t, redistest.Redis7)
	follower, admin := replica(t, primary), primary.Client(t)
	key := driver.Key{Lock: "lock:n", Queue: "queue"}
	entries := []string{"first 1000 0  0 0 channel", "second 1000 0  0 0 channel"}
	require.NoError(t, admin.Set(ctx, key.Lock, "holder", time.Hour).Err())
	require.NoError(t, admin.RPush(ctx, key.Queue, entries).Err())
	rdb := follower.Client(t)
	require.Eventually(t, func() bool { return rdb.LLen(ctx, key.Queue).Val() == 2 }, time.Minute, 5*time.Millisecond)
	for _, entry := range append(entries, "lost 1000 0  0 0 channel") {
		_, err := lock.NewStore(rdb).Acquire(ctx, driver.AcquireRequest{
			Key: key, Token: strings.Fields(entry)[0], TTL: time.Second, Wait: true, Place: entry,
		})
		require.ErrorContains(t, err, "READONLY", entry)
	}
}

// A holder that passes for another library's makes its waiters poll.
func TestEnterClassifiesHolder(t *testing.T) {
	const token = "0b9d3c52-7a41-8e06-9f2d-5c8e1a7b4d30"
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		for suffix, want := range map[string]driver.AcquireReply{
			"":                       {},
			" 1 api":                 {Owner: "api"},
			":kept 1 api":            {Kept: true},
			":broken":                {},
			":broken\n1 hung job":    {},
			":broken 1 api\nit hung": {Owner: "api"},
			":17":                    {Deaf: true},
		} {
			require.NoError(t, w.Mini.Set("lock:n", token+suffix))
			got, err := lock.NewStore(w.Client).Acquire(t.Context(), driver.AcquireRequest{
				Key: driver.Key{Lock: "lock:n", Queue: "queue"}, Token: "waiter", TTL: time.Second, Wait: true,
			})
			require.ErrorIs(t, err, driver.ErrHeld)
			require.Equal(t, want.Deaf, got.Deaf, "%q", suffix)
			require.Equal(t, want.Kept, got.Kept, "%q", suffix)
			require.Equal(t, want.Owner, got.Owner, "%q", suffix)
		}
	})
}
