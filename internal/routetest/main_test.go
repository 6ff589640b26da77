// Package routetest_test crosses every way of obtaining a lock with every store and option.
// The table takes minutes, so it has a package, and a time limit, of its own.
package routetest_test

import (
	"context"
	"testing"

	"github.com/lock/lock/internal/testenv"
)

func TestMain(m *testing.M) { testenv.Main(m) }

func succeed(context.Context) error { return nil }
