package connect

import (
	"github.com/lock/lock/cmd/lock/internal/exit"
	"github.com/lock/lock/internal/schema"
)

// A Kind is a type of lock. Each has its own keys, so one name can be in use as all of them at once.
type Kind int

// The kinds are in the order in which show and break look for a name.
const (
	Plain Kind = iota
	Semaphore
	ReadWrite
	NumKinds
)

// Kinds describes each kind.
var Kinds = [NumKinds]struct {
	noun      string
	Flag      string // selects it in show and break
	RunFlags  string // describes how run takes it
	Namespace string // follows the prefix in its keys
}{
	Plain:     {"plain lock", "", "lock run without -s, -x or --permits", ""},
	Semaphore: {"semaphore", "--semaphore", "lock run --permits", schema.Semaphore.Namespace()},
	ReadWrite: {"read-write lock", "--read-write", "lock run -s or -x", schema.ReadWriteNamespace},
}

func (k Kind) String() string { return Kinds[k].noun }

// Kind returns the kind that the flags select. Without such a flag, run takes a
// plain lock and the other subcommands look at every kind.
func (c *Config) Kind() Kind {
	switch {
	case c.Shared || c.Exclusive || c.ReadWrite:
		return ReadWrite
	case c.Permits > 0 || c.Semaphore:
		return Semaphore
	default:
		return Plain
	}
}

// CheckKind returns a usage error if the flags select several kinds, or one that cannot work with --keys or a Redlock.
func (c *Config) CheckKind() error {
	switch k := c.Kind(); {
	case c.Shared && c.Exclusive:
		return exit.Usagef("pass --shared to read or --exclusive to write, not both")
	case c.ReadWrite && c.Semaphore:
		return exit.Usagef("pass --semaphore or --read-write, not both")
	case k == ReadWrite && c.Permits > 0:
		return exit.Usagef("--permits selects a semaphore, which supports neither --shared nor --exclusive")
	case k == ReadWrite && c.Keys:
		return exit.Usagef("a read-write lock does not support --keys: pass its name, and --prefix if it has one")
	case k != Plain && c.IsRedlock():
		return exit.Usagef("a Redlock has no %vs: pass one --url", k)
	}
	return nil
}
