package guides

import (
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"path"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"testing"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/lock/lock/internal/redistest"
	"github.com/lock/lock/internal/testenv"
)

// These tests run the examples on a cluster. TestDocumentedCodeRuns does so for the manual's code,
// and TestIdleCountersOnCluster for the shell script.

// clusterClientSource gives each example an empty cluster in place of its in-memory server.
const clusterClientSource = `package %s

import (
	"context"

	"github.com/redis/go-redis/v9"
)

func clusterClient(o *redis.Options) *redis.ClusterClient {
	rdb := redis.NewClusterClient(&redis.ClusterOptions{Addrs: %#v, ContextTimeoutEnabled: o.ContextTimeoutEnabled})
	flush := func(ctx context.Context, shard *redis.Client) error { return shard.FlushAll(ctx).Err() }
	if err := rdb.ForEachMaster(context.Background(), flush); err != nil {
		panic(err)
	}
	return rdb
}
`

// inMemoryExamples stop their in-memory server or move its clock. They send no commands of their own.
const inMemoryExamples = "^(ExampleWithTimeToStop|Example_miniredis)$"

var packageClause = regexp.MustCompile(`(?m)^package (\w+)`)

// Each example must print its usual output, and so must accept a cluster's client.
func TestReferenceExamplesRunOnCluster(t *testing.T) {
	cluster, m := redistest.StartCluster(t, redistest.Redis7, 3), newModule(t)
	for name, text := range readFiles(t, ".go") {
		dir := path.Join("reference", path.Dir(name))
		runs := strings.Contains(text, "\nfunc Example") && strings.Contains(text, "\t// Output:")
		if !runs || dir == "reference/redlock" { // its example stops its servers too
			continue
		}
		m.write(path.Join("reference", name), strings.ReplaceAll(text, "redis.NewClient(", "clusterClient("))
		pkg := captures(packageClause, text)[0]
		m.write(dir+"/client_test.go", fmt.Sprintf(clusterClientSource, pkg, cluster.Addrs()))
	}
	out, err := m.goCommand("test", "-v", "-p=1", "-timeout=2m", "-skip", inMemoryExamples, "./...").CombinedOutput()
	require.NoError(t, err, "%s", out)
	require.Contains(t, string(out), "--- PASS: Example_newestRequestWins")
}

// A programRun is an example program that is running on a cluster.
type programRun struct {
	*testing.T
	rdb *redis.ClusterClient
	log *testenv.LogBuffer
}

func (r programRun) await(done func() bool) {
	r.Helper()
	await(r.T, "the program's work", done)
}

func (r programRun) awaitLog(text string) {
	r.Helper()
	r.await(func() bool { return strings.Contains(r.log.String(), text) })
}

func (r programRun) awaitValue(key string, atLeast int) {
	r.Helper()
	r.await(func() bool { n, _ := r.rdb.Get(r.Context(), key).Int(); return n >= atLeast })
}

func (r programRun) request(method, target string) {
	r.Helper()
	r.awaitLog("listening on")
	url := "http://" + captures(listenAddress, r.log.String())[0] + target
	reply, err := http.DefaultClient.Do(testenv.Must(http.NewRequestWithContext(r.Context(), method, url, nil)))
	require.NoError(r, err)
	defer reply.Body.Close()
	require.Equal(r, http.StatusOK, reply.StatusCode)
}

// programChecks has an entry for each program in examples, which returns once the program has done its work.
var programChecks = map[string]func(programRun){
	"cache": func(r programRun) {
		for _, method := range []string{"GET", "GET", "DELETE", "GET"} {
			r.request(method, "/price")
		}
		require.EqualValues(r, 1, r.rdb.Exists(r.Context(), "cache:price").Val())
		r.await(func() bool { return strings.Count(r.log.String(), "querying the database") == 2 })
	},
	"job":    func(r programRun) { r.awaitLog("done for") },
	"leader": func(r programRun) { r.awaitValue("scaler:replicas", 3) },
	"partitions": func(r programRun) {
		for p := range 16 {
			r.awaitValue(fmt.Sprint("partitions:checkpoint:", p), 2)
		}
	},
	"quickstart": func(r programRun) { r.awaitLog("All checks passed") },
	"transfer": func(r programRun) {
		require.NoError(r, r.rdb.MSet(r.Context(), "{bank}:balance:alice", 100, "{bank}:balance:bob", 0).Err())
		fields := strings.Fields("id t1 from alice to bob amount 30")
		require.NoError(r, r.rdb.XAdd(r.Context(), &redis.XAddArgs{Stream: "{bank}:transfers", Values: fields}).Err())
		r.awaitValue("{bank}:balance:bob", 30)
	},
	"web":    func(r programRun) { r.request("POST", "/accounts/42") },
	"worker": func(r programRun) { r.awaitLog("delivering receipts") },
}

// clusterAdvice is what the programs' comments say to change.
var clusterAdvice = strings.NewReplacer(
	"redis.ParseURL(", "redis.ParseClusterURL(", "redis.NewClient(", "redis.NewClusterClient(")

// A program runs on three shards, with the changes that its comment describes.
// If it says that it is meant for one server, it runs unchanged on one shard.
func TestExampleProgramsRunOnCluster(t *testing.T) {
	clusters := map[int]*redistest.Cluster{}
	for _, shards := range []int{1, 3} {
		clusters[shards] = redistest.StartCluster(t, redistest.Redis7, shards)
	}
	m, sources, shardsOf := newModule(t), readFiles(t, ".go"), map[string]int{}
	for name, text := range sources {
		dir := path.Dir(name)
		main, isProgram := sources[dir+"/main.go"]
		if path.Dir(dir) != "examples" || !isProgram || strings.HasSuffix(name, "_test.go") {
			continue
		}
		if shardsOf[path.Base(dir)] = 1; !strings.Contains(main, "meant for one server") {
			require.Contains(t, main, "On a cluster, use redis.ParseClusterURL",
				`the comment of %s must say that, or that it is "meant for one server"`, dir)
			shardsOf[path.Base(dir)], text = 3, clusterAdvice.Replace(text)
		}
		m.write(name, text)
	}
	require.Len(t, shardsOf, len(programChecks), "each program needs a check")
	out, err := m.goCommand("build", "-o", "bin/", "./...").CombinedOutput()
	require.NoError(t, err, "%s", out)

	for name, check := range programChecks {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			cluster := clusters[shardsOf[name]]
			run := programRun{t, cluster.Client(t), new(testenv.LogBuffer)}
			cmd := exec.CommandContext(t.Context(), filepath.Join(m.dir, "bin", name))
			if strings.Contains(sources["examples/"+name+"/main.go"], " -listen ") {
				cmd.Args = append(cmd.Args, "-listen", "127.0.0.1:0")
			}
			cmd.Env = append(os.Environ(), "REDIS_URL=redis://"+cluster.Addrs()[0], "PARTITIONS=16")
			cmd.Stdout, cmd.Stderr = run.log, run.log
			require.NoError(t, cmd.Start())
			t.Cleanup(func() { t.Log(run.log) })
			check(run)
			if name != "job" && name != "quickstart" { // these two exit by themselves
				require.NoError(t, cmd.Process.Signal(syscall.SIGTERM))
			}
			require.NoError(t, cmd.Wait())
			require.NotRegexp(t, "CROSSSLOT|MOVED|same slot", run.log.String())
		})
	}
}
