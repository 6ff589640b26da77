package context

import (
	"context"
	"testing"

	"github.com/lock/lock"
)

// Helper is skipped, because its file imports testing.
func Helper(t *testing.T) {
	_ = lock.Do(t.Context(), "n", func(context.Context) error { return work(t.Context()) })
}
