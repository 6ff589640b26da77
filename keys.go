package lock

import (
	"errors"
	"fmt"

	"github.com/lock/lock/driver"
	"github.com/lock/lock/internal/schema"
)

// Key returns the key of Redis at which a name is locked.
func (l *Locker) Key(name string) string { return l.key(name).Lock }

// prefix goes before the names of all keys.
func (l *Locker) prefix() string { return l.opts.prefix + l.core.kind }

// checkedKey is key, with an error for a name that can't be locked.
func (l *Locker) checkedKey(name string) (k driver.Key, err error) {
	if name == "" {
		return k, errEmptyName
	}
	if err := checkLength("name", name, maxName); err != nil {
		return k, err
	}
	switch k = l.key(name); {
	case k.Lock == "":
		return k, errors.New("WithKey has no key for it")
	case l.opts.key != nil && len(k.Lock) <= maxKey && schema.Reserved(k.Lock):
		return k, errors.New("WithKey maps it to the fence counter or queue of another lock")
	}
	return k, checkLength("key", k.Lock, maxKey)
}

func checkLength(what, text string, limit int) error {
	if len(text) > limit {
		return fmt.Errorf("%s of %d bytes is over the limit of %d", what, len(text), limit)
	}
	return nil
}

// key says where a name is in Redis, but for its fence.
func (l *Locker) key(name string) (k driver.Key) {
	if l.opts.key != nil {
		k = l.wholeKey(name)
		k.Polled = l.opts.polled
	} else if l.core.turns {
		k.Lock, k.Queue = schema.LockAndQueueKeys(l.prefix(), name)
		k.Polled = l.opts.polled
	} else {
		k.Lock = schema.LockKey(l.prefix(), name)
	}
	return k
}

// wholeKey says where all that belongs to a name is in Redis.
func (l *Locker) wholeKey(name string) (k driver.Key) {
	if l.opts.key != nil {
		k.Lock = l.opts.key(name)
		k.Queue, k.Fence = schema.DerivedKeys(k.Lock)
		if l.core.kind != "" { // a lock's release must not give the key to one who wants a place, nor the other way round
			k.Queue = schema.SemaphoreQueueKey(k.Queue)
		}
		return k
	}
	k.Lock, k.Queue = schema.LockAndQueueKeys(l.prefix(), name)
	k.Fence = schema.FenceKey(l.prefix(), name)
	return k
}
