package call

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/redis/go-redis/v9"
)

const (
	maxSeekers   = 64 // questions at a time
	pipedSeekers = 10 // in the pool for pipelines, which does not tell how many are idle: as many as it has by default

	// evictAfter is the timeout of one probe in each search. If dead connections
	// fill the pool, it makes room for a new one. The other probes wait as long as
	// a command would, because go-redis closes a connection that times out.
	evictAfter = Limit / 4

	// connectLimit is the timeout of a probe's second attempt. That one usually
	// opens a connection, which takes several round trips.
	connectLimit = 5 * Limit
)

// seeker finds connections that work in pools of clients that none can be made beside: those of a cluster, and those that a
// wrapper hides. It asks over many connections at once. The client closes those that do not answer, and uses the one next that
// has answered first.
type seeker struct {
	mu    sync.Mutex            // guards under
	under map[any]chan struct{} // by node: closed when the search that is under way there has ended
}

// seek returns when a connection to the node of m's key has answered, or none does. piped says in which pool to search.
func (c Client) seek(ctx context.Context, m *Message, piped bool) {
	key := keyOf(m.Cmder.Args())
	if key == nil {
		return
	}
	type place struct {
		node  string
		piped bool
	}
	name, _ := key.(string)
	at := place{c.Node(ctx, name), piped}
	c.seeker.mu.Lock()
	found, searching := c.seeker.under[at]
	if !searching {
		found = make(chan struct{})
		if c.seeker.under == nil {
			c.seeker.under = map[any]chan struct{}{}
		}
		c.seeker.under[at] = found
		go func() {
			c.askMany(context.WithoutCancel(ctx), key, piped)
			c.seeker.mu.Lock()
			defer c.seeker.mu.Unlock()
			delete(c.seeker.under, at)
			close(found)
		}()
	}
	c.seeker.mu.Unlock()
	select {
	case <-found:
	case <-ctx.Done():
	}
}

// askMany asks for the TTL of key over all connections that are idle and a new one, and returns with the first answer.
func (c Client) askMany(ctx context.Context, key any, piped bool) {
	n := pipedSeekers
	if !piped {
		n = min(int(c.rdb.PoolStats().IdleConns)+1, maxSeekers)
	}
	answers := make(chan bool, n)
	ctx, cancel := context.WithCancel(ctx) // stops second attempts after the first answer
	defer cancel()
	for i := range n {
		timeout := Limit
		if i == 0 {
			timeout = evictAfter
		}
		go func() {
			answered := false
			defer func() { _ = recover(); answers <- answered }() // a hook's panic is no answer
			answered = c.answers(ctx, key, piped, timeout) ||
				ctx.Err() == nil && c.answers(ctx, key, piped, connectLimit)
		}()
	}
	for range n {
		if <-answers {
			return
		}
	}
}

// answers tells whether one PTTL is answered within timeout.
func (c Client) answers(ctx context.Context, key any, piped bool, timeout time.Duration) bool {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), timeout)
	defer cancel()
	m := &Message{Cmder: redis.NewCmd(ctx, "pttl", key)}
	var err error
	if piped {
		pipe := c.rdb.Pipeline()
		_ = pipe.Process(ctx, m)
		_, err = pipe.Exec(ctx)
	} else {
		err = c.rdb.Process(ctx, m)
	}
	var refusal redis.Error
	return err == nil || errors.As(err, &refusal)
}

// keyOf returns the first key of a SET or a script, or nil.
func keyOf(args []any) any {
	switch {
	case len(args) > 1 && args[0] == "set":
		return args[1]
	case len(args) > 3 && args[2] != 0:
		return args[3]
	}
	return nil
}
