package main

import (
	"bytes"
	"context"
	"encoding/json"
	"io"
	"log"
	"net"
	"os"
	"os/exec"
	"os/signal"
	"regexp"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/redis/go-redis/v9/logging"
	"github.com/stretchr/testify/require"

	"github.com/lock/lock"
	"github.com/lock/lock/internal/redistest"
	"github.com/lock/lock/internal/testenv"
)

// configVariable makes the test binary a worker. Its value is a config in JSON.
const configVariable = "TRANSFER_WORKER"

// shortTTL lets a pause outlast a lease without making the tests slow.
const shortTTL = 100 * time.Millisecond

// A config describes a worker process.
type config struct {
	Client  client
	Defect  defect
	Addr    string            // of the primary
	Proxies map[string]string // by the address of their server
}

type client string

const (
	unchanged       client = "" // the example's own main function
	defaultClient   client = "default"
	cachingClient   client = "caching"
	poolOfTwo       client = "pool of two"
	readOnlyCluster client = "cluster with ReadOnly"
)

func (c config) connect() redis.UniversalClient {
	dial := func(ctx context.Context, network, addr string) (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, network, c.Proxies[addr])
	}
	options := &redis.Options{Addr: c.Addr, Dialer: dial}
	switch c.Client {
	case readOnlyCluster:
		return redis.NewClusterClient(&redis.ClusterOptions{Addrs: []string{c.Addr}, Dialer: dial, ReadOnly: true})
	case cachingClient:
		options.ClientSideCacheConfig = &redis.ClientSideCacheConfig{}
	case poolOfTwo:
		options.PoolSize = 2
	}
	return redis.NewClient(options)
}

// A defect removes a step from the transaction.
type defect string

const (
	withoutWatch defect = "without Watch"
	withoutID    defect = "without the ID's key"
)

// hook is a testenv.Hook that causes the defect.
func (d defect) hook(_ context.Context, cmd redis.Cmder, send func() error) error {
	switch {
	case d == withoutWatch && cmd.Name() == "watch":
		return nil
	case d == withoutID && cmd.Name() == "mget":
		cmd.Args()[1] = outcomeKey("")
	}
	return send()
}

func workerMain(text string) {
	go func() { // the test keeps this pipe open for as long as it lives
		_, _ = io.Copy(io.Discard, os.Stdin)
		os.Exit(1)
	}()
	var c config
	if err := json.Unmarshal([]byte(text), &c); err != nil {
		log.Fatal(err)
	}
	if c.Client == unchanged {
		main()
		return
	}
	takeoverAfter, pollInterval = 2*shortTTL, shortTTL/5
	redis.SetLogger(&logging.VoidLogger{})
	rdb := c.connect()
	if c.Defect != "" {
		rdb.AddHook(testenv.Hook(c.Defect.hook))
	}
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM)
	defer stop()
	run(ctx, &worker{rdb: rdb, locker: lock.New(rdb, lock.WithTTL(shortTTL)), approve: approveAll})
}

// startProcess starts a worker, which is killed when ctx ends. The caller must wait for it.
func startProcess(ctx context.Context, c config, out io.Writer) (*exec.Cmd, error) {
	cmd := exec.CommandContext(ctx, testenv.Must(os.Executable()))
	cmd.Env = append(os.Environ(),
		configVariable+"="+string(testenv.Must(json.Marshal(c))), "REDIS_URL=redis://"+c.Addr)
	cmd.Stderr = out
	if _, err := cmd.StdinPipe(); err != nil {
		return nil, err
	}
	return cmd, cmd.Start()
}

// An output collects a log.
type output struct {
	mu   sync.Mutex // guards text
	text bytes.Buffer
}

func (o *output) Write(p []byte) (int, error) {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.text.Write(p)
}

func (o *output) String() string {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.text.String()
}

// captureLog collects this process's log until the test ends.
func (o *output) captureLog(t *testing.T) {
	previous := log.Writer()
	log.SetOutput(o)
	t.Cleanup(func() { log.SetOutput(previous) })
}

// A report is what a worker has logged as the outcome of a transfer.
type report struct{ id, outcome string }

var reportLine = regexp.MustCompile(`transfer "(\w*)": (.*)`)

func (o *output) reports() (all []report) {
	for _, match := range reportLine.FindAllStringSubmatch(o.String(), -1) {
		all = append(all, report{match[1], strings.TrimSuffix(match[2], " (repeated)")})
	}
	return all
}

var commentCommand = regexp.MustCompile(`(?m)^//\tredis-cli (.*)$`)

func TestExampleRunsAsItsCommentSays(t *testing.T) {
	t.Parallel()
	server := redistest.Start(t, redistest.Redis7)
	var out output
	cmd := testenv.Must(startProcess(t.Context(), config{Addr: server.Addr()}, &out))
	commands := commentCommand.FindAllStringSubmatch(string(testenv.Must(os.ReadFile("main.go"))), -1)
	require.Len(t, commands, 3)
	cli := func(i int) string {
		line := "redis-cli -u redis://" + server.Addr() + " " + commands[i][1]
		return string(testenv.Must(exec.CommandContext(t.Context(), "sh", "-c", line).Output()))
	}
	cli(0)
	cli(1)
	bank{t, server.Client(t)}.awaitIdle()
	require.Equal(t, "applied\n70\n30\n", cli(2))
	require.NoError(t, cmd.Process.Signal(syscall.SIGTERM))
	require.NoError(t, cmd.Wait())
	require.Equal(t, []report{{"t1", "applied"}}, out.reports())
}
