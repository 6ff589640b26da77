package guides

// These tests run runChild of docs/command.md.

import (
	"context"
	"io"
	"os"
	"path/filepath"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/lock/lock"
)

func TestChildLeavesNoDescendant(t *testing.T) {
	for name, c := range map[string]struct {
		script string // opens the pipe $0, which stays open for as long as any of its processes runs
		want   error
		output string
	}{
		"cleans up":       {`exec >"$0"; trap 'echo done; exit' TERM; sleep 600 & echo; wait`, lock.ErrLost, "done\n"},
		"ignores SIGTERM": {`exec >"$0"; trap '' TERM; sleep 600 & echo; wait`, lock.ErrLost, ""},
		"exits first":     {`exec >"$0"; sleep 600 & echo`, nil, ""},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			path, done := filepath.Join(t.TempDir(), "pipe"), make(chan error, 1)
			require.NoError(t, syscall.Mkfifo(path, 0o600))
			go func() {
				done <- locker.Do(t.Context(), name, func(ctx context.Context) error {
					return runChild(ctx, "sh", "-c", c.script, path)
				})
			}()
			pipe, err := os.Open(path)
			require.NoError(t, err)
			defer pipe.Close()
			require.NoError(t, pipe.SetReadDeadline(time.Now().Add(time.Minute)))
			_, err = pipe.Read(make([]byte, 1))
			require.NoError(t, err)
			if c.want != nil {
				require.NoError(t, rdb.Del(t.Context(), locker.Key(name)).Err())
			}
			rest, err := io.ReadAll(pipe)
			require.NoError(t, err, "a process is still running")
			require.Equal(t, c.output, string(rest))
			require.ErrorIs(t, <-done, c.want)
		})
	}
}
