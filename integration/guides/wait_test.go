package guides

import (
	"io/fs"
	"regexp"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/lock/lock"
	"github.com/lock/lock/internal/redistest"
	"github.com/lock/lock/internal/testenv"
)

var maxWait = regexp.MustCompile(`lock\.New\(.*lock\.WithMaxWait\((\d+)\*time\.Second\)`)

// documentedWait returns the wait of the Locker in the first Go block after a heading.
func documentedWait(t *testing.T, path, heading string) time.Duration {
	t.Helper()
	page, err := fs.ReadFile(repository, path)
	require.NoError(t, err)
	_, section, _ := strings.Cut(string(page), heading+"\n")
	code := captures(blocks, section)
	require.NotEmpty(t, code, "%s has no code after %q", path, heading)
	require.NotContains(t, code[0], "WithTTL", "the test assumes the default TTL")
	waits := captures(maxWait, code[0])
	require.Len(t, waits, 1, code[0])
	return time.Duration(testenv.Must(strconv.Atoi(waits[0]))) * time.Second
}

// An obstacle keeps the name "n" from being granted. It returns a Locker that meets
// the obstacle at its beginning, when the most of it is left.
type obstacle func(*testing.T, *testenv.World, lock.Option) *lock.Locker

func restartUnderLocker(loaded redistest.Loaded) obstacle {
	return func(t *testing.T, w *testenv.World, wait lock.Option) *lock.Locker {
		l := w.Locker(t, wait)
		require.NoError(t, l.Do(t.Context(), "n", succeed))
		time.Sleep(time.Minute)
		redistest.UptimeOf(w.Mini).Restart(loaded)
		w.Proxy.Cut()
		return l
	}
}

// startWithRedis models a reboot. The proxy ignores the address, which only has to look remote.
func startWithRedis(loaded redistest.Loaded) obstacle {
	return func(t *testing.T, w *testenv.World, wait lock.Option) *lock.Locker {
		redistest.UptimeOf(w.Mini).Restart(loaded)
		return lock.New(w.Proxy.Client(t, func(o *redis.Options) {
			o.Addr, o.ContextTimeoutEnabled = "192.0.2.1:6379", w.Inline
		}), wait)
	}
}

func crashHolder(t *testing.T, w *testenv.World, wait lock.Option) *lock.Locker {
	testenv.Acquire(t, w.Locker(t), "n")
	w.Proxy.RefuseAll() // to Redis, the process has crashed
	return w.Direct(t, wait)
}

func TestDocumentedWaitOutlastsPauseAndCrashedHolder(t *testing.T) {
	const tooShort = 5 * time.Second
	waits := map[string]time.Duration{
		"README":     documentedWait(t, "README.md", "# lock"),
		"one server": documentedWait(t, productionPage, "## One server"),
		"too short":  tooShort,
	}
	for name, c := range map[string]struct {
		begin   obstacle
		refusal error
	}{
		"clean restart":  {restartUnderLocker(redistest.LoadedSnapshot), lock.ErrGracePeriod},
		"empty restart":  {restartUnderLocker(redistest.LoadedNothing), lock.ErrGracePeriod},
		"clean reboot":   {startWithRedis(redistest.LoadedSnapshot), lock.ErrGracePeriod},
		"empty reboot":   {startWithRedis(redistest.LoadedNothing), lock.ErrGracePeriod},
		"crashed holder": {crashHolder, lock.ErrHeld},
	} {
		for source, wait := range waits {
			t.Run(name+"/"+source, func(t *testing.T) {
				testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
					l := c.begin(t, w, lock.WithMaxWait(wait))
					defer testenv.Settle(t, l)
					began := time.Now()
					err := l.Do(t.Context(), "n", succeed)
					if source == "too short" {
						require.ErrorIs(t, err, c.refusal)
						return
					}
					require.NoError(t, err)
					require.GreaterOrEqual(t, time.Since(began), testenv.TTL, "the call did not have to wait")
				})
			})
		}
	}
}
