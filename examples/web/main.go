// Command web is an HTTP server that acquires a lock per request, so that two requests
// for one account never run concurrently, even on different servers. It sends itself
// three requests and prints the responses.
//
//	go run ./examples/web
package main

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"time"

	"github.com/lock/lock"
	"github.com/lock/lock/examples/internal/demo"
)

func main() {
	rdb := demo.Redis()
	defer rdb.Close()
	server := httptest.NewServer(handler(lock.New(rdb)))
	defer server.Close()

	first := make(chan string)
	go func() { first <- post(server.URL + "/accounts/42") }()
	time.Sleep(50 * time.Millisecond) // let the first request acquire the lock
	fmt.Println("the same account, meanwhile:", post(server.URL+"/accounts/42"))
	fmt.Println("another account, meanwhile: ", post(server.URL+"/accounts/7"))
	fmt.Println("the first request:          ", <-first)
}

func handler(locker *lock.Locker) http.Handler {
	mux := http.NewServeMux()
	mux.HandleFunc("POST /accounts/{id}", func(w http.ResponseWriter, r *http.Request) {
		// transfer's context ends if the client disconnects or the lock is lost.
		err := locker.TryDo(r.Context(), "account:"+r.PathValue("id"), transfer)
		switch {
		case err == nil:
			fmt.Fprint(w, "done")
		case errors.Is(err, lock.ErrLost): // the work may be partly done, and another request may hold the lock
			http.Error(w, "check the account before retrying", http.StatusInternalServerError)
		case errors.Is(err, lock.ErrHeld):
			w.Header().Set("Retry-After", "1")
			http.Error(w, "another request is using this account", http.StatusConflict)
		default: // nothing was done
			http.Error(w, "try again later", http.StatusServiceUnavailable)
		}
	})
	return mux
}

// transfer stands in for real work.
func transfer(ctx context.Context) error {
	select {
	case <-time.After(200 * time.Millisecond):
		return nil
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

func post(url string) string {
	reply, err := http.Post(url, "", nil)
	if err != nil {
		return err.Error()
	}
	defer reply.Body.Close()
	return reply.Status
}
