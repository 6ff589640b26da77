package main

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"os/signal"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/lock/lock"
)

// transferLock is the name of the lock that guards both accounts.
const transferLock = "transfers"

// A task describes one worker's job.
type task struct {
	Prefix    string
	Seed      uint64
	Worker    int
	Transfers int
	Locked    bool
	MaxWait   time.Duration // long enough for the other workers, but finite in case Redis is down
}

// run makes the transfers, and writes a byte to done after each.
func (t task) run(ctx context.Context, rdb *redis.Client, done io.Writer) error {
	b := bank{rdb, t.Prefix}
	locker := lock.New(rdb, lock.WithPrefix(t.Prefix), lock.WithMaxWait(t.MaxWait))
	defer drain(ctx, locker)
	for o := range orders(t.Seed, t.Worker, t.Transfers) {
		transfer := func(ctx context.Context) error { return b.transfer(ctx, o) }

		var err error
		if t.Locked {
			err = locker.Do(ctx, transferLock, transfer)
		} else {
			err = transfer(ctx)
		}
		if err != nil {
			return err
		}
		if _, err := done.Write([]byte{'.'}); err != nil {
			return err
		}
	}
	return nil
}

// drain waits for a Locker's background cleanup. Call it before a process exits.
func drain(ctx context.Context, locker *lock.Locker) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), 15*time.Second) // longer than the TTL
	defer cancel()
	_ = locker.Wait(ctx) // any remaining keys expire with their TTL
}

const maxWorkers = 32

// withoutLock is part 1. It succeeds if the total comes out wrong.
func (d *demo) withoutLock(ctx context.Context) error {
	d.printf("\n1. Without the lock: read a balance, pause, write it back")
	for workers := d.workers; ; workers = min(2*workers, maxWorkers) {
		balances, err := d.runTransfers(ctx, workers, false)
		if err != nil {
			return err
		}
		want := expected(d.seed, workers, d.transfers)
		d.printf("   It should be %s and %s.", want[0], want[1])
		wrong := balances[0] + balances[1] - 2*opening
		switch {
		case wrong < 0:
			d.printf("   %s is missing.", -wrong)
			return nil
		case wrong > 0:
			d.printf("   %s appeared from nowhere.", wrong)
			return nil
		case workers == maxWorkers:
			return errors.New("no money was lost or made without the lock, so this run proves nothing about the lock")
		}
		d.printf("   By luck no money was lost or made. Retrying with more workers.")
	}
}

// withLock is part 2. It succeeds if both balances are correct.
func (d *demo) withLock(ctx context.Context) error {
	d.printf("\n2. With the lock: the same transfers inside Do")
	balances, err := d.runTransfers(ctx, d.workers, true)
	if err != nil {
		return err
	}
	if want := expected(d.seed, d.workers, d.transfers); balances != want {
		return fmt.Errorf("with the lock Alice and Bob should have %s and %s", want[0], want[1])
	}
	d.printf("   Not a cent is missing in either account.")
	return nil
}

// runTransfers runs the workers concurrently and returns the final balances.
func (d *demo) runTransfers(ctx context.Context, workers int, locked bool) ([2]cents, error) {
	b := bank{d.rdb, d.prefix}
	if err := b.open(ctx); err != nil {
		return [2]cents{}, err
	}
	d.printf("   Alice and Bob have %s each, %s in all. %d workers make %d transfers each ...",
		opening, 2*opening, workers, d.transfers)
	begin := time.Now()
	done := new(counter)
	stop := d.reportProgress(done, workers*d.transfers)
	err := d.runWorkers(ctx, workers, func(ctx context.Context, w int) error {
		t := task{Prefix: d.prefix, Seed: d.seed, Worker: w, Transfers: d.transfers, Locked: locked,
			MaxWait: 5*time.Second + time.Duration(workers*d.transfers)*50*time.Millisecond}
		if d.server.embedded != nil {
			rdb := d.server.client()
			defer rdb.Close()
			return t.run(ctx, rdb, done)
		}
		return startProcess(ctx, t, d.server.url, done)
	})
	stop()
	if err != nil {
		return [2]cents{}, err
	}
	balances, err := b.balances(ctx)
	if err != nil {
		return balances, err
	}
	d.printf("   %d transfers in %.2f s. Now Alice has %s and Bob %s, %s in all.",
		done.n.Load(), time.Since(begin).Seconds(),
		balances[0], balances[1], balances[0]+balances[1])
	return balances, nil
}

// runWorkers runs the workers concurrently and waits for them. The first failure cancels
// the rest.
func (d *demo) runWorkers(ctx context.Context, workers int, work func(ctx context.Context, w int) error) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	var wg sync.WaitGroup
	for w := range workers {
		wg.Go(func() {
			if err := work(ctx, w); err != nil {
				cancel(fmt.Errorf("worker %d: %w", w+1, err)) // only the first cause is kept
			}
		})
	}
	wg.Wait()
	return context.Cause(ctx)
}

// counter counts transfers: workers write one byte for each.
type counter struct{ n atomic.Int64 }

func (c *counter) Write(p []byte) (int, error) {
	c.n.Add(int64(len(p)))
	return len(p), nil
}

// reportProgress prints the workers' progress periodically until stop is called.
func (d *demo) reportProgress(done *counter, all int) (stop func()) {
	end := make(chan struct{})
	var wg sync.WaitGroup
	wg.Go(func() {
		tick := time.NewTicker(500 * time.Millisecond)
		defer tick.Stop()
		for {
			select {
			case <-tick.C:
				d.printf("   ... %d of %d", done.n.Load(), all)
			case <-end:
				return
			}
		}
	})
	return func() { close(end); wg.Wait() }
}

// taskVariable holds the task, as JSON, in the environment of a worker process.
const taskVariable = "QUICKSTART_TASK"

// startProcess runs this program as a worker and waits for it to exit.
func startProcess(ctx context.Context, t task, url string, done io.Writer) error {
	self, err := os.Executable()
	if err != nil {
		return err
	}
	text, err := json.Marshal(t)
	if err != nil {
		return err
	}
	var stderr bytes.Buffer
	cmd := exec.CommandContext(ctx, self)
	cmd.Env = append(os.Environ(), taskVariable+"="+string(text), "REDIS_URL="+url)
	cmd.Stdout, cmd.Stderr = done, &stderr
	cmd.Cancel = func() error { return cmd.Process.Signal(os.Interrupt) } // so that it can release its lock
	cmd.WaitDelay = 3 * time.Second
	if err := cmd.Run(); err != nil {
		return fmt.Errorf("%w: %s", err, strings.TrimSpace(stderr.String()))
	}
	return nil
}

// workerProcess is main in a worker process. It returns the exit status.
func workerProcess(text string) int {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM, syscall.SIGHUP)
	defer stop()
	err := func() error {
		var t task
		if err := json.Unmarshal([]byte(text), &t); err != nil {
			return err
		}
		options, err := parseURL(os.Getenv("REDIS_URL"))
		if err != nil {
			return err
		}
		rdb := redis.NewClient(options)
		defer rdb.Close()
		return t.run(ctx, rdb, os.Stdout)
	}()
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		return 1
	}
	return 0
}
