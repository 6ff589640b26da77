package redisstore

import (
	"cmp"
	"context"
	"errors"
	"fmt"

	"github.com/lock/lock/driver"
	"github.com/lock/lock/internal/errwrap"
	"github.com/lock/lock/internal/transport"
)

// With replicas, acquires and renewals are pipelined with a WAIT.
//
// Such a pipeline bypasses a cluster client's hooks and a wrapper's Process, so
// an acquire in it could lock a different key than other commands use. On those
// clients the acquire takes the usual route, and a renewal confirms it.

func replicasOf(key *driver.Key) int {
	if key.Durability == nil {
		return 0
	}
	return key.Durability.Replicas
}

// acquireClient returns the client that acquires key. Each number of replicas
// has its own batches, so that a WAIT delays no other commands.
func (s *Store) acquireClient(key *driver.Key) *transport.Batcher {
	n := replicasOf(key)
	if n == 0 || !s.client.IsPlain() {
		return s.client
	}
	client, ok := s.byReplicas.Load(n)
	if !ok {
		client, _ = s.byReplicas.LoadOrStore(n, transport.NewBatcher(s.client.WithReplicas(n)))
	}
	return client.(*transport.Batcher)
}

// replicationError returns nil if enough replicas have what m wrote.
func replicationError(m *transport.Message) error {
	err := m.Replicated()
	switch transport.ClassOf(err) {
	case transport.Done:
		return nil
	case transport.Permanent:
		return unsupported("WithReplicas", err)
	}
	return fmt.Errorf("%w: %v", driver.ErrNotReplicated, err)
}

// requireReplicas rolls back each acquire that too few replicas have, and
// replaces its result. All requests must ask for replicas.
func (s *Store) requireReplicas(
	ctx context.Context, rs []driver.AcquireRequest, results []acquireResult,
) {
	failures := make([]error, len(rs))
	if s.client.IsPlain() {
		for i := range results {
			failures[i] = results[i].applyWait()
		}
	} else {
		s.confirmByRenewal(ctx, rs, results, failures)
	}
	if cmp.Or(failures...) == nil {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, transport.Timeout) // for all rollbacks
	defer cancel()
	for i, failure := range failures {
		if failure != nil {
			results[i].reply = driver.AcquireReply{PlaceLost: true}
			results[i].err = s.rollBack(ctx, &rs[i], failure)
		}
	}
}

// applyWait returns the failure of the WAIT that followed a successful acquire.
// If the acquire was refused, that failure may instead replace its error.
func (res *acquireResult) applyWait() error {
	switch {
	case res.err == nil:
		return replicationError(res.message)
	case res.err == driver.ErrHeld: // the other token may be about to be rolled back too
		res.err = cmp.Or(replicationError(res.message), res.err)
	case errors.Is(res.err, driver.ErrGracePeriod):
		if err := replicationError(res.message); driver.IsPermanent(err) {
			res.err = err // fail now, not after the period
		}
	}
	return nil
}

var errKeyRewritten = unsupported("WithReplicas",
	errors.New("a hook of the cluster client rewrites keys; use WithPrefix instead"))

// confirmByRenewal renews each acquired key, and sets failures[i] unless enough
// replicas have acknowledged that.
func (s *Store) confirmByRenewal(
	ctx context.Context, rs []driver.AcquireRequest, results []acquireResult, failures []error,
) {
	var renewals []driver.RenewRequest
	var indexes []int
	for i, r := range rs {
		switch {
		case results[i].err != nil:
		case s.client.IsCluster() && results[i].message.Key() != r.Key.Lock:
			failures[i] = errKeyRewritten
		default:
			// Without the grace period: only a holder may restore its key.
			r.Key.Durability = &driver.Durability{Replicas: replicasOf(&r.Key)}
			renewals = append(renewals, driver.RenewRequest{Key: r.Key, Token: r.Token, TTL: r.TTL})
			indexes = append(indexes, i)
		}
	}
	ctx, cancel := context.WithTimeout(ctx, transport.Timeout)
	defer cancel()
	s.Renew(ctx, renewals, func(k int, _ driver.RenewReply, err error) {
		i := indexes[k]
		switch {
		case err == nil, errors.Is(err, driver.ErrNotReplicated), driver.IsPermanent(err):
			failures[i] = err
		default:
			failures[i] = fmt.Errorf("%w: the confirming renewal failed: %w",
				driver.ErrNotReplicated, errwrap.Background(errwrap.Wrap(err)))
		}
	})
}

// rollBack deletes the key that r has acquired, and returns the error for r.
func (s *Store) rollBack(ctx context.Context, r *driver.AcquireRequest, cause error) error {
	_, err := s.Release(ctx, driver.ReleaseRequest{Key: r.Key, Token: r.Token, TTL: r.TTL})
	if err == nil || errors.Is(err, driver.ErrLost) {
		return cause
	}
	return fmt.Errorf("%w; %w: the key may remain: %w",
		cause, driver.ErrUnknown, errwrap.Background(err))
}
