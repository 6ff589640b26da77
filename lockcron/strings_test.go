package lockcron_test

import (
	"context"
	"runtime"
	"testing"
	"testing/synctest"
	"time"
	"unsafe"
	"weak"

	"github.com/stretchr/testify/require"

	"github.com/lock/lock"
	"github.com/lock/lock/lockcron"
	"github.com/lock/lock/locktest"
)

// withReusedName calls f with a name whose memory is then overwritten, and requires
// that nothing still refers to that memory.
func withReusedName(t *testing.T, name string, f func(name string)) {
	t.Helper()
	buffer := append(make([]byte, 0, 128), name...) // smaller objects share an allocation
	f(unsafe.String(&buffer[0], len(buffer)))
	clear(buffer)
	kept := weak.Make(&buffer[0])
	runtime.GC()
	require.Nil(t, kept.Value(), "the name is still in use")
}

func TestCampaignKeepsNoCallerMemory(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		store := locktest.New(t)
		l := lock.NewWithStore(store)
		t.Cleanup(func() { require.NoError(t, l.Wait(context.Background())) })
		store.Take("cron", time.Minute)
		withReusedName(t, "cron", func(name string) { lockcron.Campaign(t.Context(), l, name) })
		time.Sleep(2 * time.Minute)
		require.Equal(t, []string{"cron"}, store.Held())
	})
}
