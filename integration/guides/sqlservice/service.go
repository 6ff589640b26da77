// Package sqlservice is a service that makes deposits in a SQL database under a lock. The tests
// of package guides link it with the manual's code, and run it as a process.
package sqlservice

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log"
	"net"
	"net/http"
	"os"
	"os/signal"
	"sync"
	"syscall"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/lock/lock"
)

// ConfigVariable is the environment variable that has a [Config] as JSON. REDIS_URL has the address of Redis.
const ConfigVariable = "SQLSERVICE"

// Config says what a process does.
type Config struct {
	Program  string        // a key of [Manual.Programs] or [Manual.Examples]
	Handler  bool          // run the program for each HTTP request, and not once at start-up
	Deadline time.Duration // of the context that the program gets, unless zero

	Client    Client
	Source    string // the data source name
	Control   bool   // write under the function's context, and not through inTx
	Exhausted bool   // keep the pool's only connection

	Table string        // has one row, with the columns balance and writes
	Once  bool          // skip the deposit if there has been one, as an idempotent job does
	Think time.Duration // the time between the read and the write
	Fail  bool          // return an error after the read
}

// The lines that a process logs.
const (
	Ready          = "service ready"
	DeadlinePassed = "deadline passed"
	Began          = "deposit began"
	Read           = "deposit read the balance"
	Cancelled      = "deposit cancelled"
	Finished       = "deposit finished: " // followed by the error
)

// Work is the function that runs under the lock.
type Work = func(context.Context) error

// A Program locks a name and runs work.
type Program func(ctx context.Context, rdb *redis.Client, locker *lock.Locker, work Work) error

// Manual is the code that the tests take from the manual and the examples.
type Manual struct {
	Transactions Transactions
	Programs     map[string]Program
	Examples     map[string]func(Work) // each runs the main function of an example, with work for its stand-in
}

// Main runs the process that the environment describes.
func Main(m Manual) {
	var c Config
	check(json.Unmarshal([]byte(os.Getenv(ConfigVariable)), &c))
	transact, err := connect(c, m.Transactions)
	check(err)
	work := func(ctx context.Context) error { return c.deposit(ctx, transact) }
	log.Print(Ready)
	if example, ok := m.Examples[c.Program]; ok {
		example(work)
		return
	}

	options, err := redis.ParseURL(os.Getenv("REDIS_URL"))
	check(err)
	options.ContextTimeoutEnabled = true
	rdb := redis.NewClient(options)
	locker := lock.New(rdb, lock.WithMaxWait(15*time.Second))
	run := func(ctx context.Context) error {
		if c.Deadline > 0 {
			var cancel context.CancelFunc
			ctx, cancel = context.WithTimeout(ctx, c.Deadline)
			defer cancel()
			time.AfterFunc(c.Deadline, func() { log.Print(DeadlinePassed) })
		}
		return m.Programs[c.Program](ctx, rdb, locker, work)
	}
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM)
	defer stop()
	if c.Handler {
		serve(ctx, run)
	} else {
		log.Print("the program returned ", run(ctx))
		<-ctx.Done()
	}
	check(locker.Wait(context.Background()))
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

// serve answers as examples/web does, but passes run the request's context, which ends with ctx.
func serve(ctx context.Context, run Work) {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	check(err)
	log.Print("listening on ", listener.Addr())
	server := &http.Server{
		BaseContext: func(net.Listener) context.Context { return ctx },
		Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if err := run(r.Context()); errors.Is(err, lock.ErrHeld) {
				w.WriteHeader(http.StatusConflict)
			} else if err != nil {
				log.Print("the request failed: ", err)
				w.WriteHeader(http.StatusInternalServerError)
			}
		}),
	}
	go func() { log.Print(server.Serve(listener)) }()
	<-ctx.Done()
	check(server.Shutdown(context.Background()))
}

// deposit adds 1 to the balance that it has read. The database itself counts the
// writes, so the number of lost updates is the difference between the two columns.
func (c Config) deposit(ctx context.Context, transact transactFunc) error {
	log.Print(Began)
	cancelled := sync.OnceFunc(func() { log.Print(Cancelled) })
	defer context.AfterFunc(ctx, cancelled)()
	err := transact(ctx, func(s session) error {
		var balance int
		if err := s.read("SELECT balance FROM "+c.Table, &balance); err != nil {
			return err
		}
		log.Print(Read)
		time.Sleep(c.Think)
		switch {
		case c.Fail:
			return errors.New("the deposit is refused")
		case c.Once && balance > 0:
			return nil
		}
		return s.write(fmt.Sprintf("UPDATE %s SET balance = %d, writes = writes + 1", c.Table, balance+1))
	})
	if ctx.Err() != nil {
		cancelled() // before the process can exit
	}
	log.Print(Finished, err)
	return err
}
