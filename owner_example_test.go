package lock_test

import (
	"context"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/lock/lock"
	"github.com/lock/lock/internal/sched"
	"github.com/lock/lock/internal/testenv"
)

// The first request's load ends after its lock is lost and a second request has opened the document.
func TestOwnerExampleKeepsNewerDocumentAfterPause(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		s := newDocServer(w.Client, "a:8080")
		var newer *document
		load := s.load
		s.load = func(context.Context, *document) (err error) {
			s.load = load
			w.Proxy.Silence()
			time.Sleep(2 * testenv.TTL)
			w.Proxy.Heal()
			time.Sleep(testenv.TTL)
			newer, _, err = s.open(t.Context(), "plan")
			return err
		}
		_, _, err := s.open(t.Context(), "plan")
		assert.ErrorIs(t, err, lock.ErrLost)
		time.Sleep(time.Minute)
		doc, _, err := s.open(t.Context(), "plan")
		require.NoError(t, err)
		require.Same(t, newer, doc)
		require.NoError(t, s.drain(t.Context()))
	})
}

func TestOwnerExampleReleasesDocumentWhoseLoadHangs(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		s := newDocServer(w.Client, "a:8080")
		s.load = func(ctx context.Context, _ *document) error {
			sched.Sleep(ctx, time.Hour)
			return ctx.Err()
		}
		_, _, err := s.open(t.Context(), "plan")
		require.ErrorIs(t, err, context.DeadlineExceeded)
		require.False(t, w.Mini.Exists("lock:plan"))
	})
}
