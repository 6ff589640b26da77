package main

import (
	"context"
	"slices"
	"strings"

	"github.com/lock/lock"
	"github.com/lock/lock/internal/schema"
)

// suggest prints what the user may have meant by a name that is not in use.
func (in *inspector) suggest(ctx context.Context, name string) {
	inUse := func(l *lock.Locker, name string) bool {
		i, err := l.Inspect(ctx, name)
		return err == nil && entry{Info: i}.inUse()
	}
	firstInUse := func(name string) int { // a kind, or -1
		return slices.IndexFunc(in.lockers, func(l *lock.Locker) bool { return inUse(l, name) })
	}
	locks, other := in.lockers[plainKind], -1
	if in.opts.kind() != plainKind {
		other = firstInUse(name)
	}
	prefix, rest, keyLike := strings.Cut(name, "lock:")
	prefix = strings.TrimSuffix(strings.TrimSuffix(prefix, semaphoreNamespace), schema.ReadWriteNamespace)
	isKey := inUse(locks.With(namesAreKeys), name)
	switch trimmed := trimInvisible(name); {
	case other >= 0:
		warnf("a %v has that name; omit %s", kind(other), kinds[in.opts.kind()].flag)
	case in.opts.keys && inUse(locks.With(lock.WithKey(nil)), name):
		warnf("%s is a name, not a key; omit --keys", quote(name))
	case keyLike && !in.opts.keys && prefix == in.opts.prefix && (isKey || firstInUse(rest) >= 0):
		warnf("%s is a key, not a name; did you mean %s?", quote(name), quote(rest))
	case keyLike && isKey:
		warnf("%s is a key, not a name; did you mean --prefix %q %s?", quote(name), prefix, quote(rest))
	case isKey:
		warnf("a key named %s exists; if it is the lock, pass --keys", quote(name))
	case trimmed != name && inUse(locks, trimmed):
		warnf("did you mean %s, without the white space?", quote(trimmed))
	case urlPattern.MatchString(name):
		warnf("%s is taken as a lock's name; to select a server, use --url", quote(name))
	default:
		in.opts.warnUnlessVerbatim(findFault(nameFaults, "the name", name)...)
	}
}
