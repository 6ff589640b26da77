// Command scheduler is the peer for lockcron. It makes the calls that gocron would, one for each
// line of input. It is built in the lockcron module of either version, so it cannot import compat.
package main

import (
	"context"
	"encoding/json"
	"errors"
	"log"
	"os"
	"time"

	"github.com/go-co-op/gocron/v2"
	"github.com/redis/go-redis/v9"

	"github.com/lock/lock"
	"github.com/lock/lock/lockcron"
)

func main() {
	in, out := json.NewDecoder(os.Stdin), json.NewEncoder(os.Stdout)
	var cfg struct {
		Addrs   []string
		MinHold time.Duration
	}
	if err := in.Decode(&cfg); err != nil {
		log.Fatal(err)
	}
	rdb := redis.NewClient(&redis.Options{Addr: cfg.Addrs[0]})
	l := lock.New(rdb, lock.WithTTL(time.Hour), lock.WithMinHold(cfg.MinHold))
	ctx, resign := context.WithCancel(context.Background())
	defer resign()
	locker := lockcron.Locker(l)
	var held gocron.Lock
	var elector *lockcron.Elector
	for req := (struct{ Op string }{}); in.Decode(&req) == nil; {
		var rep struct {
			Err string
			Ran bool
		}
		var err error
		switch req.Op {
		case "Lock":
			held, err = locker.Lock(ctx, "job")
			if rep.Ran = err == nil; errors.Is(err, lock.ErrHeld) {
				err = nil
			}
		case "Unlock":
			err = held.Unlock(ctx)
		case "Campaign":
			elector = lockcron.Campaign(ctx, l, "cron")
		case "IsLeader":
			rep.Ran = elector.IsLeader(ctx) == nil
		case "Resign":
			resign()
		default:
			log.Fatalf("unknown operation %q", req.Op)
		}
		if err != nil {
			rep.Err = err.Error()
		}
		if err := out.Encode(rep); err != nil {
			log.Fatal(err)
		}
	}
}
