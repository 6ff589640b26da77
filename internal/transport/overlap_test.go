package transport_test

import (
	"context"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"
)

// sentPipeline is the size of a pipeline and when it was sent.
type sentPipeline struct {
	size int
	at   time.Duration
}

// pipelineLog is a hook that records pipelines of SET commands, and delays each
// by a round trip.
type pipelineLog struct {
	tracing
	roundTrip time.Duration
	began     time.Time

	mu   sync.Mutex
	sent []sentPipeline
}

func (l *pipelineLog) ProcessPipelineHook(next redis.ProcessPipelineHook) redis.ProcessPipelineHook {
	return func(ctx context.Context, cmds []redis.Cmder) error {
		if cmds[0].Name() == "set" { // not a handshake
			l.mu.Lock()
			l.sent = append(l.sent, sentPipeline{len(cmds), time.Since(l.began)})
			l.mu.Unlock()
			time.Sleep(l.roundTrip)
		}
		return next(ctx, cmds)
	}
}

// sendBursts sends groups of concurrent commands 100 µs apart, and returns the
// pipelines that carried them.
func sendBursts(t *testing.T, c *batchEnv, roundTrip time.Duration, sizes ...int) []sentPipeline {
	t.Helper()
	log := &pipelineLog{roundTrip: roundTrip, began: time.Now()}
	c.rdb.AddHook(log)
	start := sync.OnceFunc(c.QueueAll())
	errs := make([][]error, len(sizes))
	var wg sync.WaitGroup
	for i, n := range sizes {
		wg.Go(func() { errs[i] = c.each(t.Context(), n, set) })
		synctest.Wait()
		start()
		time.Sleep(100 * time.Microsecond)
	}
	wg.Wait()
	for _, err := range slices.Concat(errs...) {
		require.NoError(t, err)
	}
	return log.sent
}

func TestBatchOverlapsPipelines(t *testing.T) {
	const us, ms = time.Microsecond, time.Millisecond
	for name, tt := range map[string]struct {
		roundTrip time.Duration
		bursts    []int
		want      []sentPipeline
	}{
		"short queue stays whole": {ms, []int{31}, []sentPipeline{{31, 0}}},
		"long queue is split":     {ms, []int{100}, []sentPipeline{{50, 0}, {50, 0}}},
		"third waits for a reply": {
			ms, []int{1, 1, 40}, []sentPipeline{{1, 0}, {1, 100 * us}, {40, ms}},
		},
		"third passes a slow one": {
			100 * ms, []int{1, 1, 40}, []sentPipeline{{1, 0}, {1, 100 * us}, {40, 2 * ms}},
		},
		"fourth waits for a reply": {
			100 * ms, []int{1, 1, 300},
			[]sentPipeline{{1, 0}, {1, 100 * us}, {256, 2 * ms}, {44, 100 * ms}},
		},
	} {
		t.Run(name, func(t *testing.T) {
			withBatchEnv(t, func(t *testing.T, c *batchEnv) {
				require.Equal(t, tt.want, sendBursts(t, c, tt.roundTrip, tt.bursts...))
			})
		})
	}
}
