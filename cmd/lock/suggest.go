package main

import (
	"context"
	"regexp"
	"strings"

	"github.com/lock/lock"
)

// addressPattern matches HOST:PORT, but not a typical name such as order:1234.
var addressPattern = regexp.MustCompile(`^((localhost|[\d.]{7,}):\d+|[\w.-]+:2?63(79|80))$`)

// suggest prints what the user may have meant by a name that is not in use.
func (in *inspector) suggest(ctx context.Context, name string) {
	inUse := func(l *lock.Locker, name string) bool {
		if l == nil {
			return false
		}
		i, err := l.Inspect(ctx, name)
		return err == nil && entry{Info: i}.inUse()
	}
	prefix, rest, keyLike := strings.Cut(name, "lock:")
	prefix = strings.TrimSuffix(prefix, semaphoreNamespace)
	_, literal := literalName(name)
	isKey := inUse(in.locks.With(namesAreKeys), name)
	switch trimmed := trimInvisible(name); {
	case in.opts.semaphore && inUse(in.locks, name):
		warnf("a plain lock has that name; omit --semaphore")
	case in.opts.keys && inUse(in.locks.With(lock.WithKey(nil)), name):
		warnf("%s is a name, not a key; omit --keys", quote(name))
	case keyLike && !in.opts.keys && prefix == in.opts.prefix &&
		(isKey || !literal || inUse(in.locks, rest) || inUse(in.semaphores, rest)):
		warnf("%s is a key, not a name; did you mean %s?", quote(name), quote(rest))
	case keyLike && isKey:
		warnf("%s is a key, not a name; did you mean --prefix %q %s?", quote(name), prefix, quote(rest))
	case isKey:
		warnf("a key named %s exists; if it is the lock, pass --keys", quote(name))
	case trimmed != name && inUse(in.locks, trimmed):
		warnf("did you mean %s, without the white space?", quote(trimmed))
	case addressPattern.MatchString(name):
		warnf("%s is taken as a lock's name; to select a server, use --url", quote(name))
	default:
		in.opts.warnOfSlips(textSlips("the name", name))
	}
}
