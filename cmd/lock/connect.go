package main

import (
	"cmp"
	"errors"
	"fmt"
	"log/slog"
	"net/url"
	"os"

	"github.com/redis/go-redis/v9"
	"github.com/urfave/cli/v3"

	"github.com/lock/lock"
	"github.com/lock/lock/redlock"
)

// connect returns a Locker on the Redis of the flags, and its clients.
func connect(cmd *cli.Command, opts ...lock.Option) (l *lock.Locker, clients []redis.UniversalClient, err error) {
	defer func() { // the library panics on options that make no sense, as they are constants in most programs
		if p := recover(); p != nil {
			err = cli.Exit(fmt.Sprint(p), exitUsage)
		}
	}()
	urls := cmd.StringSlice("url")
	if len(urls) == 0 {
		urls = []string{"redis://localhost:6379"}
	}
	for _, u := range urls {
		c, err := client(u, cmd.Bool("cluster"))
		if err != nil {
			return nil, nil, err
		}
		clients = append(clients, c)
	}
	opts = append([]lock.Option{
		lock.WithOwner(owner(cmd)), lock.WithPrefix(cmd.String("prefix")),
		lock.WithLogger(slog.New(slog.NewTextHandler(cmd.Root().ErrWriter, nil))),
	}, opts...)
	if cmd.Bool("keys") {
		opts = append(opts, lock.WithKey(func(name string) string { return name }))
	}
	switch len(clients) {
	case 1:
		return lock.New(clients[0], opts...), clients, nil
	case 2:
		return nil, nil, errors.New("a Redlock needs at least three nodes")
	default:
		return redlock.New(clients, opts...), clients, nil
	}
}

// owner says which process this is; but it is a person who breaks a lock.
func owner(cmd *cli.Command) string {
	if cmd.Name != "break" {
		return lock.ProcessOwner()
	}
	host, _ := os.Hostname()
	return cmp.Or(os.Getenv("SUDO_USER"), os.Getenv("USER"), "unknown") + "@" + host
}

// client makes a client of a URL. No error has the password in it.
func client(text string, cluster bool) (redis.UniversalClient, error) {
	u, err := url.Parse(text)
	if err != nil {
		return nil, errors.New("the URL must look like redis://host:6379") // err has all of it
	}
	fail := func(err error) error { return fmt.Errorf("%s: %w", u.Redacted(), err) }
	switch {
	case cluster:
		o, err := redis.ParseClusterURL(text)
		if err != nil {
			return nil, fail(err)
		}
		o.ContextTimeoutEnabled = true
		return redis.NewClusterClient(o), nil
	case u.Query().Get("master_name") != "":
		o, err := redis.ParseFailoverURL(text)
		if err != nil {
			return nil, fail(err)
		}
		return redis.NewFailoverClient(o), nil
	default:
		o, err := redis.ParseURL(text)
		if err != nil {
			return nil, fail(err)
		}
		return redis.NewClient(o), nil
	}
}
