package main

import (
	"context"
	"log/slog"

	"github.com/redis/go-redis/v9"

	"github.com/lock/lock"
	"github.com/lock/lock/redlock"
	"github.com/lock/lock/rwlock"
	"github.com/lock/lock/semaphore"
)

// connect returns a client for each URL. A single URL that turns out to be a
// cluster node gets a cluster client. A retry may help unless the error is an
// exitError.
func (o *options) connect(ctx context.Context) ([]redis.UniversalClient, error) {
	endpoints, err := o.endpoints()
	if err != nil {
		return nil, err
	}
	if err := o.checkKind(len(endpoints)); err != nil {
		return nil, err
	}
	clusterNode, err := handshakeQuorum(ctx, endpoints)
	if err != nil {
		return nil, err
	}
	if clusterNode && len(endpoints) == 1 {
		o.cluster = true
		if endpoints, err = o.endpoints(); err != nil {
			return nil, usagef("the server is a cluster node: %v", err)
		}
	}
	if clusterNode && len(endpoints) > 1 {
		warnf("repeating --url makes a Redlock of independent servers; %s", oneURLHint)
	}
	return newClients(endpoints), nil
}

// newClients returns a client for each endpoint. It does no I/O.
func newClients(endpoints []endpoint) (clients []redis.UniversalClient) {
	for _, e := range endpoints {
		clients = append(clients, e.client())
	}
	return clients
}

// newLocker returns a Locker of a kind for the flags.
func (o *options) newLocker(
	clients []redis.UniversalClient, k kind, extra ...lock.Option,
) (l *lock.Locker, err error) {
	defer func() { // the constructors panic on invalid options
		if p := recover(); p != nil {
			err = usagef("%v", p)
		}
	}()
	opts := []lock.Option{
		lock.WithOwner(lock.ProcessOwner()), lock.WithPrefix(o.prefix), lock.WithTTL(o.ttl),
		lock.WithLogger(slog.New(slog.NewTextHandler(logWriter{o.noWait}, nil))),
		lock.WithTimeToStop(0), // the supervisor has --grace for that
	}
	if o.keys {
		opts = append(opts, namesAreKeys)
	}
	opts = append(opts, extra...)
	switch {
	case len(clients) > 1:
		return redlock.New(clients, opts...), nil
	case k == semaphoreKind: // only acquiring needs the right number of permits
		return semaphore.New(clients[0], max(o.permits, 1), opts...), nil
	case k == readWriteKind: // either side inspects and breaks the whole lock
		read, write := rwlock.New(clients[0], opts...)
		if o.shared {
			return read, nil
		}
		return write, nil
	default:
		return lock.New(clients[0], opts...), nil
	}
}

var namesAreKeys = lock.WithKey(func(name string) string { return name })
