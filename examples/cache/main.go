// Command cache is an HTTP server that keeps the result of a slow query in Redis. If many
// requests miss the entry at once, even on different servers, one query rebuilds it. If Redis
// cannot serve or store the entry, each server queries the database by itself. cache.go is the part to copy.
//
//	REDIS_URL=redis://localhost:6379 go run ./examples/cache -listen localhost:8080
//	curl localhost:8080/price
//	curl -X DELETE localhost:8080/price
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
	"syscall"
	"time"

	"github.com/redis/go-redis/v9"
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
	if err := serve(ctx, listener, newPriceCache(redis.NewClient(options), queryPrice)); err != nil {
		log.Fatal(err)
	}
}

// serve handles requests until ctx ends, and then waits for those in progress,
// and for any rebuild to release its lock.
func serve(ctx context.Context, listener net.Listener, cache *priceCache) error {
	server := &http.Server{Handler: handler(cache), ReadTimeout: 5 * time.Second}
	failed := make(chan error, 1)
	go func() { failed <- server.Serve(listener) }()
	select {
	case err := <-failed:
		return err
	case <-ctx.Done():
	}
	shutdown, cancel := context.WithTimeout(context.Background(), 2*priceTimeout)
	defer cancel()
	return errors.Join(server.Shutdown(shutdown), cache.locker.Wait(shutdown))
}

func handler(cache *priceCache) http.Handler {
	mux := http.NewServeMux()
	mux.HandleFunc("GET /price", func(w http.ResponseWriter, r *http.Request) {
		price, err := cache.get(r.Context())
		if err != nil {
			unavailable(w, err)
			return
		}
		fmt.Fprintln(w, price)
	})
	// A real service invalidates the entry wherever it changes the price in the database.
	mux.HandleFunc("DELETE /price", func(w http.ResponseWriter, r *http.Request) {
		if err := cache.invalidate(context.WithoutCancel(r.Context())); err != nil {
			unavailable(w, err)
		}
	})
	return mux
}

func unavailable(w http.ResponseWriter, err error) {
	log.Print(err)
	http.Error(w, "try again later", http.StatusServiceUnavailable)
}

// queryPrice stands in for a slow query.
func queryPrice(ctx context.Context) (string, error) {
	log.Print("querying the database")
	select {
	case <-time.After(time.Second):
		return "42 EUR", nil
	case <-ctx.Done():
		return "", ctx.Err()
	}
}
