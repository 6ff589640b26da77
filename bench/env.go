package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/lock/lock/bench/internal/report"
)

// env is the environment in which a scenario runs. It collects results and cleanups, and
// implements [testing.TB] so that scenarios can use the test servers and proxies.
//
// A scenario stops at its first error: [check] and [must] panic, and [try] recovers.
// Goroutines that a scenario starts return their errors instead.
type env struct {
	testing.TB // nil: only the methods below are called
	report.Section
	config
	ctx          context.Context
	name         string
	lastProgress time.Time // when progress was last printed
	closers      []func()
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

// try runs f and returns the error that stopped it, if any.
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

// runScenario runs a scenario and cleans up.
func (s *env) runScenario(scenario func(*env)) error {
	defer s.close()
	s.progress("started")
	return try(func() { scenario(s) })
}

// close runs the cleanups in reverse order.
func (s *env) close() {
	for _, f := range slices.Backward(s.closers) {
		f()
	}
	s.closers = nil
}

var began = time.Now()

// progress prints the scenario's progress, at most once every few seconds.
func (s *env) progress(format string, args ...any) {
	if s.name != "" && time.Since(s.lastProgress) > 5*time.Second {
		s.lastProgress = time.Now()
		fmt.Fprintf(os.Stderr, "bench: %v, %s: %s\n",
			time.Since(began).Round(time.Second), s.name, fmt.Sprintf(format, args...))
	}
}

// saveChart writes the scenario's chart, if a document is being regenerated.
func (s *env) saveChart(chart *report.Chart) {
	if s.doc != "" {
		path := filepath.Join(filepath.Dir(s.doc), "performance", s.name+".svg")
		check(os.MkdirAll(filepath.Dir(path), 0o755))
		check(os.WriteFile(path, must(chart.SVG()), 0o644))
	}
}

// client returns a client with default settings, apart from ContextTimeoutEnabled.
func (s *env) client(contextTimeout bool) *redis.Client { return s.clientAt(s.url, contextTimeout) }

// clientAt is client for another server.
func (s *env) clientAt(url string, contextTimeout bool) *redis.Client {
	rdb := goRedis(url, contextTimeout)
	s.Cleanup(func() { _ = rdb.Close() })
	return rdb
}

// open returns a session that ends with the scenario.
func (s *env) open(p peer) *session {
	session := p.open(s.url, true)
	s.Cleanup(session.close)
	return session
}

// The remaining methods are the part of testing.TB that servers and proxies use.

func (s *env) Helper()                           {}
func (s *env) Cleanup(f func())                  { s.closers = append(s.closers, f) }
func (s *env) Fatal(args ...any)                 { check(errors.New(strings.TrimSpace(fmt.Sprintln(args...)))) }
func (s *env) Fatalf(format string, args ...any) { s.Fatal(fmt.Sprintf(format, args...)) }
func (s *env) Skip(args ...any)                  { s.Fatal(args...) }

func (s *env) TempDir() string {
	dir := must(os.MkdirTemp("", "lock-bench-"))
	s.Cleanup(func() { _ = os.RemoveAll(dir) })
	return dir
}
