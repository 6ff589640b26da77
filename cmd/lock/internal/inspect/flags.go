// Package inspect implements lock ls, show, watch and break, which look up other processes' locks.
// Each has a file of its own, and all read Redis through an inspector.
package inspect

import (
	"time"

	"github.com/lock/lock/cmd/lock/internal/cli"
	"github.com/lock/lock/cmd/lock/internal/connect"
	"github.com/lock/lock/cmd/lock/internal/output"
)

// List returns lock ls.
func List(conn *connect.Config, out *output.Config) cli.Command {
	in := &inspector{conn: conn, out: out}
	return cli.Command{Run: in.list, Flags: []cli.Flag{
		cli.Bool(&in.held, "held", "", "omit names without a holder, such as done marks"),
	}}
}

// Show returns lock show.
func Show(conn *connect.Config, out *output.Config) cli.Command {
	in := &inspector{conn: conn, out: out}
	return cli.Command{Run: in.show, Flags: in.selectorFlags()}
}

// Watch returns lock watch.
func Watch(conn *connect.Config, out *output.Config) cli.Command {
	in := &inspector{conn: conn, out: out, every: time.Second}
	return cli.Command{Run: in.watch, Flags: []cli.Flag{
		cli.Duration(&in.every, "every", "interval (default 1s, longer if scans are slow)").Record(&in.everyGiven),
	}}
}

// Break returns lock break.
func Break(conn *connect.Config, out *output.Config) cli.Command {
	in := &inspector{conn: conn, out: out}
	return cli.Command{Run: in.breakLock, Flags: append([]cli.Flag{
		cli.String(&in.reason, "reason", "", "TEXT", "explanation for the holder's error and log"),
		cli.Bool(&in.yes, "yes", "y", "do not ask for confirmation"),
		cli.Bool(&in.now, "now", "", "free it immediately; safe only if the holder is dead"),
	}, in.selectorFlags()...)}
}

func (in *inspector) selectorFlags() []cli.Flag {
	return []cli.Flag{
		cli.Bool(&in.conn.Semaphore, "semaphore", "", "select the semaphore of that name"),
		cli.Bool(&in.conn.ReadWrite, "read-write", "", "select the read-write lock of that name"),
	}
}
