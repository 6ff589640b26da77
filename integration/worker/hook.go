package worker

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/lock/lock/integration/history"
)

// hook is an application's go-redis hook, which wraps the sending of commands.
type hook func(ctx context.Context, cmds []redis.Cmder, send func(context.Context) error) error

// hooks maps the values of Config.Hook to hooks.
var hooks = map[string]hook{
	"meddles":   meddle,
	"traces":    trace,
	"suffixes":  suffix,
	"textifies": textify,
}

func (hook) DialHook(next redis.DialHook) redis.DialHook { return next }

func (h hook) ProcessHook(next redis.ProcessHook) redis.ProcessHook {
	return func(ctx context.Context, cmd redis.Cmder) error {
		return h(ctx, []redis.Cmder{cmd}, func(ctx context.Context) error { return next(ctx, cmd) })
	}
}

func (h hook) ProcessPipelineHook(next redis.ProcessPipelineHook) redis.ProcessPipelineHook {
	return func(ctx context.Context, cmds []redis.Cmder) error {
		return h(ctx, cmds, func(ctx context.Context) error { return next(ctx, cmds) })
	}
}

// trace runs each command under a short-lived context and formats its arguments, like a
// tracing hook.
func trace(ctx context.Context, cmds []redis.Cmder, send func(context.Context) error) error {
	for _, cmd := range cmds {
		_ = fmt.Sprint(cmd.Args()...)
	}
	ctx, end := context.WithCancel(ctx)
	defer end()
	return send(ctx)
}

// meddle misbehaves at random: it sleeps, or panics before or after sending. It skips
// go-redis's handshake commands, because a panic there leaves a client mutex locked and
// the client never connects again.
func meddle(ctx context.Context, cmds []redis.Cmder, send func(context.Context) error) error {
	if name := cmds[0].Name(); name == "hello" || name == "client" {
		return send(ctx)
	}
	roll := rand.IntN(100)
	switch {
	case roll < 2:
		panic("hook, before")
	case roll < 10:
		time.Sleep(rand.N(5 * time.Millisecond))
	}
	err := trace(ctx, cmds, send)
	if roll >= 98 {
		panic("hook, after")
	}
	return err
}

// suffix appends a tenant name to each key, in place.
func suffix(ctx context.Context, cmds []redis.Cmder, send func(context.Context) error) error {
	for _, cmd := range cmds {
		args := cmd.Args()
		switch name := cmd.Name(); {
		case name == "set":
			args[1] = fmt.Sprint(args[1], ":tenant")
		case name == "eval" || name == "evalsha":
			for i := range args[2].(int) {
				args[3+i] = fmt.Sprint(args[3+i], ":tenant")
			}
		}
	}
	return send(ctx)
}

// textify replaces each argument with its text, as an encrypting or normalizing hook
// does.
func textify(ctx context.Context, cmds []redis.Cmder, send func(context.Context) error) error {
	for _, cmd := range cmds {
		args := cmd.Args()
		for i := range args {
			args[i] = fmt.Sprint(args[i])
		}
	}
	return send(ctx)
}

// breaker is a circuit breaker that is open for a fifth of each second.
type breaker struct{ rec *history.Recorder }

func (b breaker) Allow() error {
	if time.Now().UnixMilli()%1000 >= 200 {
		return nil
	}
	err := errors.New("the circuit breaker is open")
	b.rec.Add(history.Event{Kind: history.Refused, At: history.Now(), Outcome: err.Error()})
	return err
}

func (breaker) ReportResult(error) {}

// catchPanic converts a hook's panic to an error, like a server's recovery middleware.
func catchPanic(f func() error) (err error) {
	defer func() {
		if v := recover(); v != nil {
			err = fmt.Errorf("panic: %v", v)
		}
	}()
	return f()
}

// compute spins forever.
func compute() {
	for x := 0; ; x++ {
		_ = x * x
	}
}
