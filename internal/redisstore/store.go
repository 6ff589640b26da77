// Package node is the Store on one Redis, or one Redis Cluster, where each key has one primary. It sends single commands and the scripts of
// package lock, and says what their replies mean.
package redisstore

import (
	"context"
	"fmt"
	"strconv"
	"sync/atomic"

	"github.com/google/uuid"
	"github.com/redis/go-redis/v9"

	"github.com/lock/lock/driver"
	"github.com/lock/lock/internal/errwrap"
	"github.com/lock/lock/internal/pubsub"
	"github.com/lock/lock/internal/transport"
)

// Scripts are those of package lock, where each says what its keys, its arguments and its reply are.
type Scripts struct {
	Acquire, Enter *transport.Script
	Renew, Prolong *transport.Script
	Release, Hold  *transport.Script
	Pass, PassEach *transport.Script
	Raise          *transport.Script
	Inspect, Break *transport.Script
}

// Store implements driver.Store.
type Store struct {
	client  *transport.Batcher
	scripts *Scripts
	hub     *pubsub.Hub
	renews  atomic.Bool // a server has run Scripts.Renew, so it knows the hash
	places  any         // how many may have a key at a time; nil: one
	id      string      // is in the names of the channels on which waiters are told of grants

	// What was learned about each lock key.
	noQueue   transport.RefusalCache[string] // the wait queue is refused or full
	noPublish transport.RefusalCache[string] // publishing is refused: retries only fill the ACL log
	mixed     transport.RefusalCache[string] // a holder ignored the queue: errForeign or errOlder

	noGroups transport.RefusalCache[struct{}] // the server cannot release several locks in one script

	// Arguments that are mostly the same.
	ttl  transport.Argument[int64]
	from transport.Argument[string]
}

var (
	_ driver.Store       = (*Store)(nil)
	_ driver.FenceRaiser = (*Store)(nil)
	_ driver.KeySharer   = (*Store)(nil)
	_ driver.Queuer      = (*Store)(nil)
	_ driver.Inspector   = (*Store)(nil)
	_ driver.Mover       = (*Store)(nil)
	_ driver.Grouper     = (*Store)(nil)
)

// New returns the Store on what rdb connects to. It does no I/O.
func New(rdb redis.UniversalClient, scripts *Scripts) *Store {
	return &Store{client: transport.NewBatcher(transport.New(rdb)), scripts: scripts, hub: pubsub.New(transport.Unwrap(rdb)), id: uuid.NewString()[:8]}
}

// SharesKeys tells whether other is the Store of the same client, or of one that was derived from it and has its connections.
func (s *Store) SharesKeys(other driver.Store) bool {
	o, ok := other.(*Store)
	return ok && s.client.SharesPool(o.client.Client)
}

// Moves says that Acquire takes a key over from another token.
func (s *Store) Moves() {}

// Unexpected is the error of a reply that no script has.
func Unexpected(reply any) error {
	return fmt.Errorf("%w: unexpected reply %v", driver.ErrUnknown, reply)
}

// Listen subscribes to the channel that has the same name as the key.
func (s *Store) Listen(ctx context.Context, key driver.Key, wake func(from string)) (stop func(), err error) {
	ctx, cancel := context.WithTimeout(ctx, transport.Timeout)
	defer cancel()
	return s.hub.Subscribe(ctx, key.Lock, wake)
}

// Wait blocks until all subscriptions and connection probes have ended.
func (s *Store) Wait(ctx context.Context) error {
	if err := s.hub.Wait(ctx); err != nil {
		return err
	}
	return s.client.Wait(ctx)
}

// PipelinePoolDisabled reports whether renewals depend on the main pool alone.
func (s *Store) PipelinePoolDisabled() bool { return s.client.PipelinePoolDisabled() }

// isWrongType tells that the key holds what no lease of ours could be: it is another's.
func isWrongType(err error) bool { return transport.HasCode(err, "WRONGTYPE") }

func (s *Store) outcome(err error) error { return Outcome(s.client, err) }

// Outcome translates how a command has ended into what a Store answers.
func Outcome(client *transport.Batcher, err error) error {
	if transport.HasCode(err, "MOVED") && !client.IsCluster() {
		return driver.Permanent(fmt.Errorf("the server is a node of a cluster, which takes a redis.ClusterClient: %w", errwrap.Wrap(err)))
	}
	if transport.HasCode(err, "PLACES") {
		return driver.Permanent(fmt.Errorf("%w: %w", driver.ErrPlaces, errwrap.Wrap(err)))
	}
	switch transport.ClassOf(err) {
	case transport.Done:
		return nil
	case transport.Permanent:
		return driver.Permanent(errwrap.Wrap(err))
	case transport.Retryable:
		return errwrap.Wrap(err)
	default:
		return fmt.Errorf("%w: %w", driver.ErrUnknown, errwrap.Wrap(err))
	}
}

// RaiseFence runs Scripts.Raise.
func (s *Store) RaiseFence(ctx context.Context, r driver.RaiseRequest) error {
	reply, _, err := s.client.Run(ctx, s.scripts.Raise, r.Unanswered, 0, func(m *transport.Message, args []any) []any {
		return append(args, 1, r.Key.Fence, m.Marker(strconv.FormatInt(r.AtLeast, 10)))
	})
	if err = s.outcome(err); err == nil && reply != int64(1) {
		err = Unexpected(reply)
	}
	return err
}
