// Command lock takes distributed locks for shells and cron, and shows, watches and breaks them.
//
//	lock run nightly -- ./billing    runs a command on one machine at a time
//	lock ls 'job:*'                  lists locks that are held
//	lock show nightly                says who holds one, and who waits
//	lock break nightly --reason …    opens one whose holder hangs
//
// It talks to the Redis of REDIS_URL, or of --url.
package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/signal"
	"runtime"
	"strings"
	"syscall"

	"github.com/redis/go-redis/v9"
	"github.com/redis/go-redis/v9/logging"
	docs "github.com/urfave/cli-docs/v3"
	"github.com/urfave/cli/v3"

	"github.com/lock/lock"
)

// What lock exits with if not with the status of a command.
const (
	exitUsage       = 64
	exitUnreachable = 69
	exitLost        = 70
	exitHeld        = 75
	exitStopped     = 130
)

func main() {
	runtime.LockOSThread() // see start
	redis.SetLogger(&logging.VoidLogger{})
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM, syscall.SIGHUP)
	defer stop()
	os.Exit(run(ctx, os.Args, os.Stdin, os.Stdout, os.Stderr))
}

// run is main without the process around it, and returns the exit status.
func run(ctx context.Context, args []string, stdin io.Reader, stdout, stderr io.Writer) int {
	app := newApp()
	app.Reader, app.Writer, app.ErrWriter = stdin, stdout, stderr
	app.ExitErrHandler = func(context.Context, *cli.Command, error) {} // the status is returned below
	err := app.Run(ctx, args)
	if err == nil {
		return 0
	}
	var status cli.ExitCoder
	if errors.As(err, &status) {
		complain(stderr, status)
		return status.ExitCode()
	}
	complain(stderr, err)
	return exitOf(err)
}

// complain prints an error that has a text, and says "lock:" once.
func complain(w io.Writer, err error) {
	if text := err.Error(); text != "" {
		fmt.Fprintln(w, "lock:", strings.TrimPrefix(text, "lock: "))
	}
}

// exitOf returns the status for an error of the library, or of a wrong argument.
func exitOf(err error) int {
	var e *lock.Error
	switch {
	case errors.Is(err, context.Canceled): // by a signal
		return exitStopped
	case errors.Is(err, lock.ErrHeld):
		return exitHeld
	case errors.Is(err, lock.ErrLost):
		return exitLost
	case errors.As(err, &e):
		return exitUnreachable
	default:
		return exitUsage
	}
}

func newApp() *cli.Command {
	return &cli.Command{
		DisableSliceFlagSeparator: true, // a password may have a comma
		Name:                      "lock", Usage: "run commands under Redis locks, and inspect or break locks", EnableShellCompletion: true,
		Description: "Connects to --url, REDIS_URL or localhost. A URL looks like redis://user:password@host:6379/0. Use rediss:// for TLS and ?master_name=NAME for Sentinel.\n" +
			"Repeat --url for the independent nodes of a Redlock.\n\n" +
			"Exit status: 64 usage error, 69 Redis is unreachable or refused a command, 70 lock lost or --max-hold exceeded, 75 lock held,\n" +
			"1 nothing was broken, or doctor found a problem. Otherwise run exits with the command's status.",
		Flags: []cli.Flag{
			&cli.StringSliceFlag{Name: "url", Usage: "Redis URL; put passwords in REDIS_URL, because other users can see command lines", Sources: cli.EnvVars("REDIS_URL")},
			&cli.BoolFlag{Name: "cluster", Usage: "connect to a Redis Cluster"},
			&cli.StringFlag{Name: "prefix", Usage: "key prefix, as in WithPrefix", Sources: cli.EnvVars("LOCK_PREFIX")},
			&cli.BoolFlag{Name: "keys", Usage: "treat names as complete keys, as in WithKey"},
			&cli.BoolFlag{Name: "json", Usage: "print one JSON object per line"},
		},
		Commands: []*cli.Command{runCommand(), listCommand(), showCommand(), watchCommand(), breakCommand(), doctorCommand(), manCommand()},
	}
}

func manCommand() *cli.Command {
	return &cli.Command{
		Name: "man", Usage: "print the manual page: lock man | man -l -", Hidden: true,
		Action: func(_ context.Context, cmd *cli.Command) error {
			page, err := docs.ToMan(cmd.Root())
			if err == nil {
				_, err = io.WriteString(cmd.Root().Writer, page)
			}
			return err
		},
	}
}
