package main

import "github.com/lock/lock/internal/schema"

// kind is a type of lock. Each has its own keys, so one name can be in use as
// all of them at once.
type kind int

const (
	plainKind kind = iota
	semaphoreKind
	readWriteKind
)

// kinds is in the order in which show and break look for a name.
var kinds = [...]struct {
	noun      string
	flag      string // selects it in show and break
	runFlags  string // describes how run takes it
	namespace string // follows the prefix in its keys
}{
	plainKind:     {"plain lock", "", "lock run without -s, -x or --permits", ""},
	semaphoreKind: {"semaphore", "--semaphore", "lock run --permits", semaphoreNamespace},
	readWriteKind: {"read-write lock", "--read-write", "lock run -s or -x", schema.ReadWriteNamespace},
}

func (k kind) String() string { return kinds[k].noun }

// kind returns the kind that the flags select. Without such a flag, run takes a
// plain lock and the other subcommands look at every kind.
func (o *options) kind() kind {
	switch {
	case o.shared || o.exclusive || o.readWrite:
		return readWriteKind
	case o.permits > 0 || o.semaphore:
		return semaphoreKind
	default:
		return plainKind
	}
}

// checkKind returns a usage error if the flags select several kinds, or one that
// cannot work with --keys or that many servers.
func (o *options) checkKind(servers int) error {
	switch k := o.kind(); {
	case o.shared && o.exclusive:
		return usagef("pass --shared to read or --exclusive to write, not both")
	case o.readWrite && o.semaphore:
		return usagef("pass --semaphore or --read-write, not both")
	case k == readWriteKind && o.permits > 0:
		return usagef("--permits selects a semaphore, which supports neither --shared nor --exclusive")
	case k == readWriteKind && o.keys:
		return usagef("a read-write lock does not support --keys: pass its name, and --prefix if it has one")
	case k != plainKind && servers > 1:
		return usagef("a Redlock has no %vs: pass one --url", k)
	}
	return nil
}
