// Package call sends commands through go-redis so that two things hold that the client does not promise by itself:
// a command is sent at most once, and a caller waits no longer than its context lives.
//
// How the second is reached depends on the client. With ContextTimeoutEnabled the command runs in the caller's own
// goroutine under a deadline. Without it go-redis does not look at the context while it reads. From a *redis.Client another is
// derived that does, on the same connections. For other clients the command runs in a goroutine of its own, and the caller leaves when
// its context ends. Where there are many commands at a time a Batcher sends them together, from goroutines of its own.
package call

import (
	"context"
	"errors"
	"fmt"
	"math"
	"reflect"
	"sync"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/lock/lock/internal/foreign"
)

const (
	// Limit is how long one command may take; later answers are not waited for. It is also the time within which a
	// cancellation is obeyed in the caller's goroutine, where only a deadline can interrupt a read. It does
	// not hold for a context that can't end if no client that obeys deadlines can be derived, as from a ClusterClient
	// without ContextTimeoutEnabled: there the client's own timeouts do.
	Limit = time.Second

	// grace is how long a caller stays beyond its context's end if the command has a goroutine of its own: a reply that is already
	// on its way makes the outcome known, which spares everybody a clean-up.
	grace = 20 * time.Millisecond
)

// Client sends commands. It is safe for concurrent use.
type Client struct {
	rdb     redis.UniversalClient
	inner   redis.UniversalClient // the same, or what a wrapper of the caller's hides
	inline  bool                  // rdb obeys deadlines by itself
	rotates bool                  // its credentials come from a provider
	lingers bool                  // it may connect for longer than a context allows
	derived *derived              // clients that obey deadlines, on the same connections; nil if none can be derived
	anew    *anew                 // makes new connections; nil if it can't
	seeker  *seeker               // finds a working connection in the pool, where anew is nil
	shared  *shared               // the context of commands whose caller's can't end
}

// New returns a Client that sends through rdb. It panics on what can't carry a lock, with a message that says why.
func New(rdb redis.UniversalClient) Client {
	if rdb == nil {
		panic("lock: nil Redis client")
	}
	if v := reflect.ValueOf(rdb); v.Kind() == reflect.Pointer && v.IsNil() {
		panic("lock: nil Redis client")
	}
	if !reflect.ValueOf(rdb).Comparable() {
		panic("lock: a Redis client must be comparable; use a pointer")
	}
	refuse(rdb)
	inner := Inner(rdb)
	return Client{
		rdb: rdb, inner: inner, inline: obeysDeadlines(rdb), rotates: rotates(inner), lingers: lingers(rdb),
		derived: derivedFrom(rdb), anew: anewFrom(rdb), seeker: new(seeker), shared: new(shared),
	}
}

// obeysDeadlines tells whether rdb sets its socket deadlines from the context. A ReadTimeout of -2 switches socket
// deadlines off altogether.
func obeysDeadlines(rdb redis.UniversalClient) bool {
	switch c := rdb.(type) {
	case interface{ Options() *redis.Options }:
		o := c.Options()
		return o.ContextTimeoutEnabled && hasDeadlines(o.ReadTimeout, o.WriteTimeout)
	case interface{ Options() *redis.ClusterOptions }:
		o := c.Options()
		return o.ContextTimeoutEnabled && hasDeadlines(o.ReadTimeout, o.WriteTimeout)
	}
	return false
}

// hasDeadlines tells whether sockets get deadlines at all with these timeouts. Some connections refuse them, as those through SSH do.
func hasDeadlines(read, write time.Duration) bool { return read >= 0 && write >= 0 }

// lingers tells whether rdb asks somebody for credentials who hears of no context.
func lingers(rdb redis.UniversalClient) bool {
	c, ok := rdb.(interface{ Options() *redis.Options })
	return ok && (c.Options().CredentialsProvider != nil || c.Options().StreamingCredentialsProvider != nil)
}

// rotates tells whether the credentials of rdb come from a provider, which may know better ones soon.
func rotates(rdb redis.UniversalClient) bool {
	switch c := rdb.(type) {
	case interface{ Options() *redis.Options }:
		o := c.Options()
		return o.CredentialsProvider != nil || o.CredentialsProviderContext != nil || o.StreamingCredentialsProvider != nil
	case interface{ Options() *redis.ClusterOptions }:
		o := c.Options()
		return o.CredentialsProvider != nil || o.CredentialsProviderContext != nil || o.StreamingCredentialsProvider != nil
	}
	return false
}

// SharesPool tells whether c and other send through the same connections: they are on one go-redis client, or on clients
// of which one was derived from the other by WithTimeout.
func (c Client) SharesPool(other Client) bool {
	a, b := innermost(c.inner), innermost(other.inner)
	if a == b {
		return true
	}
	pool := poolOf(a)
	return pool != nil && pool == poolOf(b)
}

// poolOf returns what identifies the connections of a client, or nil if that does not show.
func poolOf(rdb redis.UniversalClient) any {
	pool, ok := connPool(rdb)
	if !ok {
		return nil
	}
	return pool.Pointer()
}

// connPool returns a pointer to the pool of a client. go-redis does not show it, so this looks into its struct, at a field
// that nothing changes after the client was made; where that is missing it is as if no client shared its pool.
func connPool(rdb redis.UniversalClient) (pool reflect.Value, ok bool) {
	client, ok := rdb.(*redis.Client)
	if !ok {
		return pool, false
	}
	base := reflect.ValueOf(client).Elem().FieldByName("baseClient")
	if base.Kind() != reflect.Pointer || base.IsNil() {
		return pool, false
	}
	pool = base.Elem().FieldByName("connPool")
	if pool.Kind() != reflect.Interface || pool.Elem().Kind() != reflect.Pointer {
		return pool, false
	}
	return pool.Elem(), true
}

// Process sends m, which may take as long as limit or, if that is zero, Limit. It returns nil or redis.Nil if the server
// has executed the command; else a *Failure.
func (c Client) Process(ctx context.Context, m *Message, limit time.Duration) error {
	err := c.process(ctx, m, limit)
	c.heed(ctx, err)
	return err
}

func (c Client) process(ctx context.Context, m *Message, limit time.Duration) error {
	if limit == 0 {
		limit = Limit
	}
	e := end{ctx, limit, c.rotates}
	if ctx.Err() != nil {
		return e.unsent()
	}
	if m.Way == Anew && c.anew == nil {
		// The search has a limit of its own. A command sent with what is left of
		// it could time out, which closes the connection that was just found.
		search, cancel := context.WithTimeout(ctx, limit)
		defer cancel()
		if c.seek(search, m, false); search.Err() != nil {
			return e.unsent()
		}
	}
	rdb := c.obeying(ctx)
	if rdb == nil && ctx.Done() == nil && limit == Limit { // the client's own timeouts bound it; but hooks get a context that ends
		rdb = c.rdb
	}
	if rdb == nil {
		return c.detached(e, m)
	}
	return c.inPlace(rdb, e, m)
}

// obeying returns a client that obeys deadlines by itself, so that it can be used in the caller's goroutine; or nil.
func (c Client) obeying(ctx context.Context) redis.UniversalClient {
	switch {
	case c.inline:
		return c.rdb
	case c.derived != nil && !(c.lingers && ctx.Done() != nil):
		return c.derived.client()
	default:
		return nil
	}
}

// inPlace sends m through rdb in the caller's goroutine. If rdb does not obey deadlines, its own timeouts bound the command.
func (c Client) inPlace(rdb redis.UniversalClient, e end, m *Message) error {
	own, cancel := c.bounded(e.ctx, m, e.limit)
	defer cancel()
	return e.failure(own, m, c.send(own, rdb, m), true)
}

// send sends m through rdb, or over a connection of its own.
func (c Client) send(ctx context.Context, rdb redis.UniversalClient, m *Message) (o outcome) {
	defer o.recover()
	if m.Way == Anew {
		if own, done := c.anew.client(); own != nil {
			defer done()
			rdb = own
		}
	}
	o.err = rdb.Process(ctx, m)
	return o
}

// detached sends m in a goroutine of its own, and leaves it there when ctx or the limit ends. What is not sent by then
// never is.
func (c Client) detached(e end, m *Message) error {
	own, cancel := context.WithTimeout(e.ctx, e.limit)
	defer cancel()
	result := make(chan outcome, 1)
	go func() {
		o := outcome{err: errNoReturn} // if a hook ends the goroutine
		defer func() { result <- o }()
		o = c.send(own, c.rdb, m)
	}()
	select {
	case o := <-result:
		return e.failure(own, m, o, true)
	case <-own.Done():
	}
	if m.withdraw() {
		return e.unsent()
	}
	if e.ctx.Err() != nil {
		if o, ok := soon(result); ok {
			return e.failure(own, m, o, true)
		}
	}
	return &Failure{Class: Unknown, err: e.why()}
}

// soon waits for grace.
func soon(result <-chan outcome) (o outcome, ok bool) {
	timer := time.NewTimer(grace)
	defer timer.Stop()
	select {
	case o = <-result:
		return o, true
	case <-timer.C:
		return o, false
	}
}

// outcome is what a send has returned, or panicked with.
type outcome struct {
	err      error
	panicked any
}

// recover is deferred: a hook's panic goes on to the caller when everything is in order.
func (o *outcome) recover() {
	if r := recover(); r != nil {
		o.err, o.panicked = fmt.Errorf("a hook has panicked: %v", r), r
	}
}

// errNoReturn is what is known where a hook has ended the goroutine that sent.
var errNoReturn = errors.New("a hook has ended the goroutine")

// end knows why a command may have ended before it was answered.
type end struct {
	ctx     context.Context // the caller's
	limit   time.Duration
	rotates bool // another try may come with other credentials
}

// unsent is the failure of a command that was certainly not sent: there was no connection in time, as a rule.
func (e end) unsent() error { return &Failure{Class: NotDone, err: e.tooLate()} }

func (e end) tooLate() error {
	if Over(e.ctx) {
		return fmt.Errorf("not sent to Redis in time: %w", e.why())
	}
	return fmt.Errorf("not sent to Redis within %v", e.limit)
}

// why is the caller's context's error or, if that has not ended, that the limit is over.
func (e end) why() error {
	switch {
	case e.ctx.Err() != nil:
		return foreign.Context(e.ctx)
	case Over(e.ctx):
		return context.DeadlineExceeded
	}
	return fmt.Errorf("no answer within %v", e.limit)
}

// Over tells whether the time of a context is over. The clock decides, as the socket's deadline may strike a moment before
// the context's timer.
func Over(ctx context.Context) bool {
	d, ok := ctx.Deadline()
	return ctx.Err() != nil || ok && !time.Now().Before(d)
}

// failure is what is told of a command that ended with err on the context own. whole tells whether it was alone on its
// connection.
func (e end) failure(own context.Context, m *Message, o outcome, whole bool) error {
	err := o.err
	switch {
	case err == nil:
		return nil
	case saysWhy(own, err) || saysWhy(e.ctx, err): // a hook's way to say that the context has ended
		err = context.Canceled
	case errors.Is(err, redis.Nil):
		return redis.Nil
	}
	// A hook may have left what it has begun: what is told to be unsent stays so.
	class := classify(err, !m.withdraw(), whole)
	if e.rotates && hasCode(replyText(err), credentials) {
		class = NotDone
	}
	if ofClient(err, whole) == Unknown && o.panicked == nil && (Over(own) || e.ctx.Err() != nil) { // cut off
		if why := e.why(); errors.Is(err, context.Canceled) || errors.Is(err, context.DeadlineExceeded) {
			err = why
			if class == NotDone {
				err = e.tooLate()
			}
		} else {
			err = fmt.Errorf("%w: %w", why, err)
		}
	}
	reply := replyText(err)
	if !Over(e.ctx) && (errors.Is(err, context.Canceled) || errors.Is(err, context.DeadlineExceeded)) {
		err = foreign.Background(err) // go-redis may tell of a dial that had another context
	}
	return &Failure{Class: class, Panicked: o.panicked, err: err, reply: reply}
}

// heed has a cluster client look where the primaries are, after an error that is no server's. go-redis does that by itself
// only when a server says so, and once a minute: where a primary has died it would go on asking that one.
func (c Client) heed(ctx context.Context, err error) {
	if err == nil || err == redis.Nil || errors.Is(ctx.Err(), context.Canceled) {
		return
	}
	f := failureOf(err)
	refused := f != nil && f.reply != "" || replyText(err) != ""
	if cluster, ok := c.inner.(interface{ ReloadState(context.Context) }); ok && !refused {
		cluster.ReloadState(context.WithoutCancel(ctx)) // in the background, and a few times a second at most
	}
}

// Follows tells whether the client follows a key that has moved to another node, as only one for a cluster does.
func (c Client) Follows() bool {
	_, single := c.inner.(interface{ Options() *redis.Options })
	return !single
}

// Primaries returns a Client for each primary of a cluster, or c itself where there is one.
func (c Client) Primaries(ctx context.Context) (all []Client, err error) {
	cluster, ok := c.inner.(interface {
		ForEachMaster(context.Context, func(context.Context, *redis.Client) error) error
	})
	if !ok {
		return []Client{c}, nil
	}
	var mu sync.Mutex // guards all
	err = cluster.ForEachMaster(ctx, func(_ context.Context, primary *redis.Client) error {
		mu.Lock()
		defer mu.Unlock()
		all = append(all, New(primary))
		return nil
	})
	return all, err
}

// Node returns the address of the primary that has a key, as far as the client knows; empty if it does not. It is a hint for
// grouping, not for routing.
func (c Client) Node(ctx context.Context, key string) (address string) {
	cluster, ok := c.inner.(interface {
		MasterForKey(context.Context, string) (*redis.Client, error)
	})
	if !ok {
		return ""
	}
	defer func() {
		if recover() != nil { // a hook has panicked, as this may ask a node for the slots
			address = ""
		}
	}()
	if primary, err := cluster.MasterForKey(ctx, key); err == nil {
		address = primary.Options().Addr
	}
	return address
}

const forever = time.Duration(math.MaxInt64)

// Addr returns the server's address, or "" for a cluster.
func (c Client) Addr() string {
	if single, ok := c.inner.(interface{ Options() *redis.Options }); ok {
		return single.Options().Addr
	}
	return ""
}
