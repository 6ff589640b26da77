package main

import (
	"context"
	"fmt"
	"os"
	"strings"
	"syscall"

	"github.com/redis/go-redis/v9"
	"github.com/redis/go-redis/v9/logging"

	"github.com/lock/lock/cmd/lock/internal/exit"
	"github.com/lock/lock/cmd/lock/internal/output"
	"github.com/lock/lock/cmd/lock/internal/run"
	"github.com/lock/lock/cmd/lock/internal/supervise"
)

func main() { runMain(false) }

// runMain runs the program. Tests set processGroup to get the supervision that is used outside Linux.
func runMain(processGroup bool) {
	redis.SetLogger(&logging.VoidLogger{})
	ctx := signalContext()
	err := execute(ctx, os.Args[1:], processGroup)
	if err == nil {
		return
	}
	if !exit.HasStatus(err) && ctx.Err() != nil {
		err = context.Cause(ctx)
	}
	if err == exit.ErrInterrupt {
		run.RaiseInterrupt()
	}
	if err.Error() != "" {
		output.Warnf("%s", output.WithAdvice(err))
	}
	os.Exit(exit.Status(err))
}

func execute(ctx context.Context, args []string, processGroup bool) error {
	p := parser{processGroup: processGroup}
	if words, ok := p.completions(args); ok {
		_, err := fmt.Println(strings.Join(words, "\n"))
		return err
	}
	cmd, err := p.parse(args)
	switch {
	case err != nil:
		return err
	case p.version:
		return printVersion(ctx, nil)
	case p.help:
		_, err := fmt.Print(p.helpText(cmd))
		return err
	}
	return cmd.Run(ctx, p.args)
}

// signalContext returns a context that the first termination signal cancels,
// with a cause that has an exit status.
func signalContext() context.Context {
	ctx, cancel := context.WithCancelCause(context.Background())
	signals := make(chan os.Signal, 1)
	supervise.Notify(signals, os.Interrupt, syscall.SIGTERM, syscall.SIGHUP, syscall.SIGQUIT)
	go func() {
		if s := <-signals; s == os.Interrupt {
			cancel(exit.ErrInterrupt)
		} else {
			cancel(exit.Errorf(exit.Stopped, "stopped by a signal: %v", s))
		}
	}()
	return ctx
}
