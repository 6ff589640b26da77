package lock_test

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/alicebob/miniredis/v2"
	"github.com/redis/go-redis/v9"

	"github.com/lock/lock"
)

// A docServer is one process of a service. It keeps a document in memory for as
// long as it holds the document's lock.
type docServer struct {
	addr   string
	locker *lock.Locker
	load   func(ctx context.Context, doc *document) error // reads the contents

	mu   sync.Mutex
	docs map[string]*document
}

type document struct {
	held     *lock.Lock
	unloaded chan struct{} // closed when the document has left the server
}

func newDocServer(rdb redis.UniversalClient, addr string) *docServer {
	return &docServer{
		addr: addr, locker: lock.New(rdb, lock.WithOwner(addr)), docs: map[string]*document{},
		load: func(context.Context, *document) error { return nil },
	}
}

// open returns either the document or the address of the server that owns it.
// Forwarded requests call it too, because that address may be stale, but must
// not be forwarded again. After an error, the client should retry.
func (s *docServer) open(ctx context.Context, name string) (doc *document, owner string, err error) {
	s.mu.Lock()
	doc = s.docs[name]
	s.mu.Unlock()
	if doc != nil && doc.held.Valid() {
		return doc, "", nil
	}

	// A Lock keeps the context that acquired it, so do not pass the request's.
	held, err := s.locker.TryAcquire(context.Background(), name)
	if err != nil {
		// Look for an owner after any error: in a grace period, TryAcquire
		// fails with ErrGracePeriod even if the lock is held, and Error.Holder is
		// nil. If the owner is this server, it is still loading the document or
		// has just lost it.
		info, inspectErr := s.locker.Inspect(ctx, name)
		if inspectErr != nil || !info.Held || info.Owner == s.addr {
			return nil, "", errors.Join(err, inspectErr)
		}
		return nil, info.Owner, nil
	}

	doc = &document{held: held, unloaded: make(chan struct{})}
	loading, cancel := context.WithTimeout(held.Context(), 30*time.Second) // a hang would keep the lock
	defer cancel()
	if err := s.load(loading, doc); err != nil {
		return nil, "", errors.Join(err, held.Release(ctx))
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if !held.Valid() { // after a pause, another request may have opened the document
		return nil, "", lock.ErrLost
	}
	s.docs[name] = doc
	context.AfterFunc(held.Context(), func() { s.unload(name, doc) })
	return doc, "", nil
}

// unload runs when the document's lock is lost or released. It saves nothing,
// because another server may already own the document. So save each change before
// you confirm it, with a write that fails if the stored version has changed.
// After any failed write, release the lock, so that the document is loaded again.
func (s *docServer) unload(name string, doc *document) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.docs[name] == doc { // a request may have opened the document again
		delete(s.docs, name)
	}
	close(doc.unloaded)
}

// drain releases all documents. Call it after the last request has ended.
// The releases run concurrently, because each can take two seconds if Redis hangs.
// Prefer them to Lock.Handover, whose ticket cannot be used during a grace period.
func (s *docServer) drain(ctx context.Context) error {
	s.mu.Lock()
	docs := slices.Collect(maps.Values(s.docs))
	s.mu.Unlock()

	errs := make([]error, len(docs))
	var releases sync.WaitGroup
	for i, doc := range docs {
		releases.Go(func() { errs[i] = doc.held.Release(ctx) })
	}
	releases.Wait()
	return errors.Join(errors.Join(errs...), s.locker.Wait(ctx))
}

// Each document lives in the memory of the server that holds its lock, and the
// other servers forward requests to that owner. A strict service should use the
// manual's variant jobs.
func Example_oneOwner() {
	server, err := miniredis.Run() // an in-memory Redis, for the example
	if err != nil {
		panic(err)
	}
	defer server.Close()
	rdb := redis.NewClient(&redis.Options{Addr: server.Addr(), ContextTimeoutEnabled: true})
	defer rdb.Close()
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	a, b := newDocServer(rdb, "a:8080"), newDocServer(rdb, "b:8080")

	request := func(s *docServer, name string) *document {
		doc, owner, err := s.open(ctx, name)
		switch {
		case err != nil:
			fmt.Println("try again:", err)
		case doc == nil:
			fmt.Println(s.addr, "forwards", name, "to", owner)
		default:
			fmt.Println(s.addr, "serves", name)
		}
		return doc
	}
	plan := request(a, "plan")
	request(a, "notes")
	request(a, "budget")
	request(b, "plan")

	// Redis loses a key. The next renewal would notice; Extend notices at once.
	rdb.Del(ctx, a.locker.Key("plan"))
	if errors.Is(plan.held.Extend(ctx, time.Minute), lock.ErrLost) {
		<-plan.unloaded
		fmt.Println(a.addr, "unloaded plan")
	}
	request(b, "plan")
	request(a, "plan")

	fmt.Println(a.addr, "drained:", a.drain(ctx))
	request(b, "notes")
	fmt.Println(b.addr, "drained:", b.drain(ctx))
	// Output:
	// a:8080 serves plan
	// a:8080 serves notes
	// a:8080 serves budget
	// b:8080 forwards plan to a:8080
	// a:8080 unloaded plan
	// b:8080 serves plan
	// a:8080 forwards plan to b:8080
	// a:8080 drained: <nil>
	// b:8080 serves notes
	// b:8080 drained: <nil>
}
