package clienttest_test

import (
	"context"
	"strconv"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/lock/lock/internal/redistest"
	"github.com/lock/lock/internal/testenv"
	"github.com/lock/lock/redlock"
)

// The key is first looked up after the other nodes have decided the vote.
func TestSlowRedlockNodeGetsValueOfNewKey(t *testing.T) {
	type tenantKey struct{}
	for _, reader := range []string{"hook", "credentials provider"} {
		t.Run(reader, func(t *testing.T) {
			testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
				read := func(ctx context.Context, who string) {
					if who == reader {
						time.Sleep(5 * time.Millisecond)
						assert.Equal(t, "tenant", ctx.Value(tenantKey{}))
					}
				}
				slow := w.Proxy.Client(t, func(o *redis.Options) {
					o.CredentialsProviderContext = func(ctx context.Context) (string, string, error) {
						read(ctx, "credentials provider")
						return "", "", nil
					}
				})
				slow.AddHook(testenv.Hook(func(ctx context.Context, _ redis.Cmder, send func() error) error {
					read(ctx, "hook")
					return send()
				}))
				nodes := []redis.UniversalClient{slow}
				for i := range 2 {
					rename := func(o *redis.Options) { o.Addr += strconv.Itoa(i) }
					nodes = append(nodes, redistest.MiniClient(t, redistest.Mini(t), rename))
				}
				l, ctx := redlock.New(nodes), context.WithValue(t.Context(), tenantKey{}, "tenant")
				require.NoError(t, l.Do(ctx, "n", noWork))
				testenv.Settle(t, l)
				require.Positive(t, w.Proxy.Count(testenv.Runs("pass")))
			})
		})
	}
}
