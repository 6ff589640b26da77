package context

import (
	"context"

	"github.com/lock/lock"
)

// Test files are skipped, even those that do not import testing.
func Example() {
	ctx := context.Background()
	_ = lock.Do(ctx, "n", func(context.Context) error { return work(ctx) })
}
