// Command web is an HTTP server that waits for a lock per request, so that two
// requests for one account do not run concurrently, even on different servers.
// It tells a client to retry only if the request has changed nothing.
//
//	REDIS_URL=redis://localhost:6379 go run ./examples/web -listen localhost:8080
//	curl -i -X POST localhost:8080/accounts/42
//
// On a cluster, use redis.ParseClusterURL and redis.NewClusterClient.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"log"
	"net"
	"net/http"
	"os"
	"os/signal"
	"strconv"
	"syscall"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/lock/lock"
)

const (
	// The wait plus the usual work must fit within the clients' timeout, here 10 s. Otherwise
	// an overloaded server does transfers only for clients that have already left.
	maxWait = 5 * time.Second

	// workTimeout is generous, because it should stop only a transfer that hangs.
	workTimeout = 15 * time.Second

	// A shutdown lets a request arrive, wait, work and commit, and then lets its release finish.
	// That can take a minute if the database hangs. On Kubernetes, raise terminationGracePeriodSeconds above 60.
	readTimeout     = 5 * time.Second
	commitTimeout   = 20 * time.Second // as in the manual's inTx
	shutdownTimeout = readTimeout + maxWait + workTimeout + commitTimeout
)

func main() {
	addr := flag.String("listen", "localhost:8080", "address to listen on")
	flag.Parse()
	options, err := redis.ParseURL(os.Getenv("REDIS_URL"))
	if err != nil { // not logged, because it may quote the password
		log.Fatal("set REDIS_URL to a URL such as redis://localhost:6379")
	}
	options.ContextTimeoutEnabled = true
	listener, err := net.Listen("tcp", *addr)
	if err != nil {
		log.Fatal(err)
	}
	log.Print("listening on ", listener.Addr())
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	if err := serve(ctx, listener, lock.New(redis.NewClient(options)), transfer); err != nil {
		log.Fatal(err)
	}
}

type transferFunc func(ctx context.Context, account int64) error

// serve handles requests until ctx ends, and then finishes those in progress.
func serve(ctx context.Context, listener net.Listener, locker *lock.Locker, transfer transferFunc) (err error) {
	server := &http.Server{Handler: handler(locker, transfer), ReadTimeout: readTimeout}
	failed := make(chan error, 1)
	go func() { failed <- server.Serve(listener) }()
	select {
	case err = <-failed:
	case <-ctx.Done():
	}
	shutdown, cancel := context.WithTimeout(context.Background(), shutdownTimeout)
	defer cancel()
	err = errors.Join(err, server.Shutdown(shutdown))
	release, cancel := context.WithTimeout(context.Background(), 15*time.Second) // longer than the TTL
	defer cancel()
	return errors.Join(err, locker.Wait(release)) // lets background releases finish
}

func handler(locker *lock.Locker, transfer transferFunc) http.Handler {
	locker = locker.With(lock.WithMaxWait(maxWait))
	mux := http.NewServeMux()
	mux.HandleFunc("POST /accounts/{id}", func(w http.ResponseWriter, r *http.Request) {
		// Build the name from the parsed ID. To a database, "42" and "042" are the
		// same account, but as names they would be different locks.
		account, err := strconv.ParseInt(r.PathValue("id"), 10, 64)
		if err != nil {
			http.Error(w, "the account's ID must be a number", http.StatusBadRequest)
			return
		}
		name := fmt.Sprintf("account:%d", account)

		// Neither a client that disconnects nor its deadline may stop a transfer halfway.
		ctx := context.WithoutCancel(r.Context())

		// The error cannot tell whether transfer ran, because transfer may return
		// any error, even the ErrHeld of another lock.
		ran := false
		err = locker.Do(ctx, name, func(ctx context.Context) error {
			ran = true
			ctx, cancel := context.WithTimeout(ctx, workTimeout)
			defer cancel()
			return transfer(ctx, account)
		})
		switch {
		case err == nil:
			fmt.Fprintln(w, "done")
		case ran: // it failed or lost the lock, perhaps after moving money
			log.Printf("account %d needs checking: %v", account, err)
			http.Error(w, "check the account before retrying", http.StatusInternalServerError)
		case errors.Is(err, lock.ErrHeld): // the account was still locked when the wait ended
			w.Header().Set("Retry-After", "1")
			http.Error(w, "other requests are using this account", http.StatusConflict)
		default:
			log.Print(err)
			http.Error(w, "nothing was done; try again later", http.StatusServiceUnavailable)
		}
	})
	return mux
}

// transfer stands in for real work. Send your SQL writes through inTx, so that
// neither a lost lock nor workTimeout interrupts a commit:
// https://github.com/lock/lock/blob/main/docs/recipes.md#a-sql-transaction
func transfer(ctx context.Context, account int64) error {
	log.Printf("transferring from %d", account)
	select {
	case <-time.After(time.Second):
		return nil
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}
