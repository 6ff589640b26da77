package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/lock/lock/bench/internal/report"
)

// scene is where a scenario runs. It collects what is found, and closes what was opened. It is a [testing.TB] as well,
// because the servers and proxies of the tests are used here.
//
// A scenario stops at its first error: [check] and [must] panic, and [try] recovers. Goroutines that a scenario starts
// return their errors instead.
type scene struct {
	testing.TB // nil: only the methods below are called
	report.Section
	config
	ctx     context.Context
	name    string
	told    time.Time // when progress was last shown
	closers []func()
}

// failure is what a scenario panics with.
type failure struct{ error }

func check(err error) {
	if err != nil {
		panic(failure{err})
	}
}

func must[T any](v T, err error) T {
	check(err)
	return v
}

// try returns the error that f has stopped with.
func try(f func()) (err error) {
	defer func() {
		switch e := recover().(type) {
		case nil:
		case failure:
			err = e.error
		default:
			panic(e)
		}
	}()
	f()
	return nil
}

// play runs a scenario.
func (s *scene) play(scenario func(*scene)) error {
	defer s.close()
	s.progress("begins")
	return try(func() { scenario(s) })
}

// close closes what was opened last first.
func (s *scene) close() {
	for _, f := range slices.Backward(s.closers) {
		f()
	}
	s.closers = nil
}

var began = time.Now()

// progress tells how far the scenario is, every few seconds at most.
func (s *scene) progress(format string, args ...any) {
	if s.name != "" && time.Since(s.told) > 5*time.Second {
		s.told = time.Now()
		fmt.Fprintf(os.Stderr, "bench: %v, %s: %s\n", time.Since(began).Round(time.Second), s.name, fmt.Sprintf(format, args...))
	}
}

// client returns a client of the server, with default settings but for ContextTimeoutEnabled.
func (s *scene) client(contextTimeout bool) *redis.Client { return s.clientAt(s.url, contextTimeout) }

// clientAt is client for another server.
func (s *scene) clientAt(url string, contextTimeout bool) *redis.Client {
	o := must(redis.ParseURL(url))
	o.ContextTimeoutEnabled = contextTimeout
	rdb := redis.NewClient(o)
	s.Cleanup(func() { _ = rdb.Close() })
	return rdb
}

// open returns a session that ends with the scenario.
func (s *scene) open(p peer) *session {
	session := p.open(s.url, nil)
	s.Cleanup(session.close)
	return session
}

// The rest is what servers and proxies need of a test.

func (s *scene) Helper()                           {}
func (s *scene) Cleanup(f func())                  { s.closers = append(s.closers, f) }
func (s *scene) Fatal(args ...any)                 { check(errors.New(strings.TrimSpace(fmt.Sprintln(args...)))) }
func (s *scene) Fatalf(format string, args ...any) { s.Fatal(fmt.Sprintf(format, args...)) }
func (s *scene) Skip(args ...any)                  { s.Fatal(args...) }

func (s *scene) TempDir() string {
	dir := must(os.MkdirTemp("", "lock-bench-"))
	s.Cleanup(func() { _ = os.RemoveAll(dir) })
	return dir
}
