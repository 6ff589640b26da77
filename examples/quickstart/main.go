// Command quickstart demonstrates the lock and checks each result as it runs:
//
//	go run ./examples/quickstart
//	REDIS_URL=redis://localhost:6379 go run ./examples/quickstart
//
// Several workers transfer money between two accounts in Redis, first without the lock
// and then with it. Next, a holder is cut off from Redis. It is notified before the next
// holder acquires the lock, and fencing rejects its stale write. Finally, a lock survives
// a flush of a separate, embedded server. A run takes a few seconds.
//
// Without REDIS_URL, the server is embedded and the workers are goroutines. With it, the
// workers are processes. Each run uses a unique key prefix and deletes its keys at the
// end. The program is meant for one server, and does not follow a cluster's redirections.
//
// To learn the library, read workers.go for the lock itself, then partition.go and
// flush.go for failures.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"math/rand/v2"
	"os"
	"os/signal"
	"sync"
	"syscall"
	"time"
	"uuid"

	"github.com/redis/go-redis/v9"
)

func main() {
	if task := os.Getenv(taskVariable); task != "" {
		os.Exit(workerProcess(task)) // started by startProcess
	}
	signal.Ignore(syscall.SIGPIPE) // clean up even when piped to head
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM, syscall.SIGHUP)
	context.AfterFunc(ctx, stop) // a second Ctrl-C exits immediately
	os.Exit(run(ctx, os.Args[1:], os.Getenv("REDIS_URL"), os.Stdout, os.Stderr))
}

// run runs the command and returns its exit status: 0 if all checks passed, 1 if one
// failed or Redis is unreachable, and 2 for invalid arguments.
func run(ctx context.Context, args []string, url string, stdout, stderr io.Writer) int {
	conf, err := parse(args, stderr)
	if errors.Is(err, flag.ErrHelp) {
		return 0
	}
	if err != nil {
		return 2
	}
	begin := time.Now()
	if err := runDemo(ctx, conf, url, stdout); err != nil {
		if ctx.Err() != nil {
			err = fmt.Errorf("stopped: %w", err)
		}
		fmt.Fprintln(stderr, "quickstart:", err)
		return 1
	}
	fmt.Fprintf(stdout, "\nAll checks passed in %.1f s. Nothing is left in Redis.\n", time.Since(begin).Seconds())
	return 0
}

type config struct {
	workers   int
	transfers int // per worker
	seed      uint64
}

const usage = `quickstart shows what a distributed lock is for. Concurrent transfers lose or
create money without the lock, and are exact with it. A holder that is cut off
from Redis is notified before the next one acquires the lock, and its stale write
is refused. Finally, a lock survives FLUSHALL. That part always uses an embedded
server: yours is never flushed.

With REDIS_URL (redis://[user:password@]host:port[/db]), it uses that server and
the workers are processes. Otherwise the server is embedded and the workers are
goroutines. It deletes its keys at the end. The exit status is 0 if all checks
pass, and 1 if one fails or Redis is unreachable. It does not support a cluster
of several shards.

Usage: quickstart [flags]`

func parse(args []string, stderr io.Writer) (config, error) {
	var c config
	fs := flag.NewFlagSet("quickstart", flag.ContinueOnError)
	fs.SetOutput(stderr)
	fs.IntVar(&c.workers, "workers", 4, "number of concurrent workers, 2 to 32")
	fs.IntVar(&c.transfers, "transfers", 50, "transfers per worker, 1 to 1000")
	fs.Uint64Var(&c.seed, "seed", 0, "random seed for the amounts; 0 picks a new one")
	fs.Usage = func() {
		fmt.Fprintln(stderr, usage)
		fs.PrintDefaults()
	}
	if err := fs.Parse(args); err != nil {
		return c, err
	}
	if fs.NArg() > 0 || c.workers < 2 || c.workers > maxWorkers || c.transfers < 1 || c.transfers > 1000 {
		fmt.Fprintf(stderr, "quickstart: invalid arguments %q; use -h for help\n", args)
		return c, errors.New("bad arguments")
	}
	if c.seed == 0 {
		c.seed = rand.Uint64()
	}
	return c, nil
}

// demo holds the state of one run.
type demo struct {
	config
	server *server
	rdb    *redis.Client // this process's client
	prefix string        // of all keys; its hash tag keeps them in one cluster slot

	mu  sync.Mutex // guards out
	out io.Writer
}

// runDemo connects, runs the four parts, and cleans up.
func runDemo(ctx context.Context, c config, url string, out io.Writer) (err error) {
	srv, err := connect(ctx, url)
	if err != nil {
		return err
	}
	defer srv.close()
	d := &demo{config: c, out: out, server: srv, rdb: srv.client(), prefix: "{quickstart-" + uuid.New().String() + "}:"}
	defer d.rdb.Close()
	defer func() { err = errors.Join(err, d.cleanUp(ctx)) }()

	d.printf("Redis: %s. Workers: %d %s. Seed: %d.", srv.name, c.workers, srv.workerKind(), c.seed)
	for _, part := range []func(context.Context) error{d.withoutLock, d.withLock, d.partition, d.flush} {
		if err := part(ctx); err != nil {
			return err
		}
	}
	return nil
}

// printf prints one line of output. It is safe for concurrent use.
func (d *demo) printf(format string, args ...any) {
	d.mu.Lock()
	defer d.mu.Unlock()
	fmt.Fprintf(d.out, format+"\n", args...)
}

// cleanUp deletes the run's keys, even after a failure or an interrupt. The locks are
// already released, but fence counters and marks persist by design, at keys that the
// library documents.
func (d *demo) cleanUp(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), 5*time.Second)
	defer cancel()
	var keys []string
	for _, account := range accounts {
		keys = append(keys, d.prefix+account)
	}
	ledger := d.prefix + ledgerKey
	keys = append(keys, ledger, ledger+":fenced")
	for _, name := range []string{transferLock, ledgerLock} {
		keys = append(keys, d.prefix+"lock:"+name, d.prefix+"fence:"+name)
	}
	if err := d.rdb.Del(ctx, keys...).Err(); err != nil {
		return fmt.Errorf("keys that begin with %q may be left in Redis: %w", d.prefix, err)
	}
	return nil
}
