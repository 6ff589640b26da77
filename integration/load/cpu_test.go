package load_test

import (
	"fmt"
	"os"
	"os/exec"
	"runtime"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/lock/lock"
	"github.com/lock/lock/internal/redistest"
	"github.com/lock/lock/locktest"
)

const busyAddr = "LOCK_TEST_BUSY_ADDR"

// TestBusyProcess is the entry point of a child process that overloads one core. It holds
// locks next to a plain renewal loop, and prints which survived.
func TestBusyProcess(t *testing.T) {
	addr := os.Getenv(busyAddr)
	if addr == "" {
		t.Skip("runs only as a child of another test")
	}
	runtime.GOMAXPROCS(1)
	const lasts = 3 * time.Second
	client := func(inline bool) *redis.Client {
		return redis.NewClient(&redis.Options{Addr: addr, ContextTimeoutEnabled: inline})
	}
	acquire := func(inline bool) *lock.Lock {
		lk, err := lock.New(client(inline), lock.WithTTL(2*lasts)).Acquire(t.Context(), fmt.Sprint(inline))
		require.NoError(t, err)
		return lk
	}
	ordinary, inline := acquire(false), acquire(true)
	rdb := client(false)
	script := redis.NewScript(`return redis.call('PEXPIRE', KEYS[1], ARGV[1])`)
	require.NoError(t, rdb.Set(t.Context(), "plain", "", lasts).Err())
	require.NoError(t, script.Run(t.Context(), rdb, []string{"plain"}, lasts.Milliseconds()).Err())
	for range 30 {
		go compute()
	}
	plain := true
	for end := time.Now().Add(4 * lasts); time.Now().Before(end); {
		time.Sleep(lasts / 3)
		n, err := script.Run(t.Context(), rdb, []string{"plain"}, lasts.Milliseconds()).Int()
		plain = plain && err == nil && n == 1
	}
	fmt.Println(plain, ordinary.Valid(), inline.Valid())
	os.Exit(0)
}

// compute spins and allocates forever.
func compute() {
	var block []byte
	for x := 0; ; x++ {
		if x%100_000 == 0 {
			block = make([]byte, 1024)
		}
		block[x%1024]++
	}
}

// Under CPU starvation, a lease with twice the TTL survives wherever a plain
// renewal loop does. Virtual time cannot show this.
func TestRenewUnderCPUStarvation(t *testing.T) {
	server := redistest.Start(t, redistest.Redis7)
	child := exec.Command(os.Args[0], "-test.run=^TestBusyProcess$", "-test.timeout=2m")
	child.Env = append(os.Environ(), busyAddr+"="+server.Addr())
	out, err := child.Output()
	require.NoError(t, err)
	// If the plain loop lost its key too, there was not enough CPU for anyone.
	if kept := strings.TrimSpace(string(out)); !strings.HasPrefix(kept, "false") {
		require.Equal(t, "true true true", kept, "the plain loop's key, and the locks on both kinds of client")
	}
}

const shortAddr = "LOCK_TEST_SHORT_OF_CPU_ADDR"

// TestShortOfCPUProcess is the entry point of a child process that runs the conformance
// suite on one core, next to CPU-bound goroutines.
func TestShortOfCPUProcess(t *testing.T) {
	addr := os.Getenv(shortAddr)
	if addr == "" {
		t.Skip("runs only as a child of another test")
	}
	runtime.GOMAXPROCS(1)
	var over atomic.Bool
	defer over.Store(true)
	for range 5 {
		go func() {
			for !over.Load() {
			}
		}()
	}
	t.Run("both clients", func(t *testing.T) { // waits for the parallel subtests
		for _, inline := range []bool{false, true} {
			t.Run(fmt.Sprintf("ContextTimeoutEnabled=%v", inline), func(t *testing.T) {
				t.Parallel()
				client := func(t *testing.T) redis.UniversalClient {
					rdb := redis.NewClient(&redis.Options{Addr: addr, ContextTimeoutEnabled: inline})
					t.Cleanup(func() { _ = rdb.Close() })
					return rdb
				}
				locktest.Run(t, func(t *testing.T) locktest.Backend { return locktest.OnRedis(client(t), client) })
			})
		}
	})
}

func TestConformanceUnderCPUStarvation(t *testing.T) {
	server := redistest.Start(t, redistest.Redis7)
	child := exec.Command(os.Args[0], "-test.run=^TestShortOfCPUProcess$", "-test.timeout=5m")
	child.Env = append(os.Environ(), shortAddr+"="+server.Addr())
	out, err := child.CombinedOutput()
	require.NoError(t, err, "%s", out)
}
