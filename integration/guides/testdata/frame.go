// Package guides has what the fragments of the guides take for granted.
package guides

import (
	"context"
	"database/sql"
	"os"
	"testing"
	"time"

	"github.com/alicebob/miniredis/v2"
	"github.com/redis/go-redis/v9"

	"github.com/lock/lock"
	"github.com/lock/lock/internal/testenv"
	"github.com/lock/lock/lockotel"
	"github.com/lock/lock/lockprom"
	_ "modernc.org/sqlite"
)

var (
	addr = os.Getenv("GUIDES_REDIS")
	rdb  = redis.NewUniversalClient(&redis.UniversalOptions{
		Addrs: []string{addr}, IsClusterMode: os.Getenv("GUIDES_CLUSTER") == "true",
	})
	a, b, c = node(), node(), node()
	locker  = lock.New(rdb)
	db      = accounts()

	metrics   = lockprom.New()
	telemetry = newTelemetry()
)

func newTelemetry() *lockotel.Telemetry {
	exporter, err := lockotel.New()
	if err != nil {
		panic(err)
	}
	return exporter
}

// accounts is a table as in the guide on fencing.
func accounts() *sql.DB {
	db, err := sql.Open("sqlite", "file::memory:?cache=shared")
	if err == nil {
		_, err = db.Exec(`CREATE TABLE account (id TEXT PRIMARY KEY, balance INTEGER, fence BIGINT NOT NULL DEFAULT 0)`)
	}
	if err == nil {
		_, err = db.Exec(`INSERT INTO account (id, balance) VALUES ('alice', 0)`)
	}
	if err != nil {
		panic(err)
	}
	return db
}

// node is a server of its own, in memory.
func node() *redis.Client {
	server, err := miniredis.Run()
	if err != nil {
		panic(err)
	}
	return redis.NewClient(&redis.Options{Addr: server.Addr()})
}

var job = func(ctx context.Context) error {
	select {
	case <-ctx.Done():
	case <-time.After(10 * time.Millisecond):
	}
	return context.Cause(ctx)
}

func transfer(ctx context.Context) error { return job(ctx) }
func migrate(ctx context.Context) error  { return job(ctx) }
func render(ctx context.Context) error   { return job(ctx) }
func schedule(ctx context.Context) error { return job(ctx) }

// fragments has the guides' statements, by their text.
var fragments = map[string]testenv.JobProcess{}

// run runs a fragment. It may end with any error that is not a mistake of the fragment's.
func run(t *testing.T, fragment testenv.JobProcess) {
	t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), 10*time.Second)
	defer cancel()
	if err := fragment(ctx, locker, job); err != nil {
		t.Error(err)
	}
}
