// Command scheduler is the peer for lockcron. It makes one call for each line of input. It is built in
// the lockcron module of either version, so it cannot import compat.
package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log"
	"os"
	"time"

	"github.com/go-co-op/gocron/v2"
	"github.com/google/uuid"
	"github.com/jonboulle/clockwork"
	"github.com/redis/go-redis/v9"

	"github.com/lock/lock"
	"github.com/lock/lock/lockcron"
)

type request struct {
	Op string
	Tick
}

// A Tick is the one run of a cron job.
type Tick struct {
	Job     string
	Due     time.Time
	Late    time.Duration // by which this process reaches it
	Endless bool          // the job runs until the process ends
}

type reply struct {
	Err string
	Ran bool
	At  time.Time // when the run started, or was skipped
}

// A lateClock delays gocron's timers.
type lateClock struct {
	clockwork.Clock
	by time.Duration
}

func (c lateClock) AfterFunc(d time.Duration, f func()) clockwork.Timer {
	return c.Clock.AfterFunc(d+c.by, f)
}

// runTick schedules a job, and returns when it has started or been skipped.
func runTick(l *lock.Locker, tick Tick) (reply, error) {
	s, err := lockcron.NewScheduler(l, gocron.WithLocation(time.UTC),
		gocron.WithClock(lateClock{clockwork.NewRealClock(), tick.Late}))
	if err != nil {
		return reply{}, err
	}
	outcome := make(chan error, 1)
	task := gocron.NewTask(func() {
		if outcome <- nil; tick.Endless {
			select {}
		}
	})
	due := tick.Due.UTC()
	_, err = s.NewJob(gocron.CronJob(fmt.Sprint(due.Second(), due.Minute(), due.Hour(), " * * *"), true), task,
		gocron.WithName(tick.Job),
		gocron.WithEventListeners(gocron.AfterLockError(func(_ uuid.UUID, _ string, err error) { outcome <- err })))
	if err != nil {
		return reply{}, err
	}
	if s.Start(); time.Now().After(due) { // gocron may have scheduled it for tomorrow
		return reply{At: due.Add(24 * time.Hour)}, nil
	}
	err = <-outcome
	rep := reply{Ran: err == nil, At: time.Now()}
	if errors.Is(err, lock.ErrHeld) {
		err = nil
	}
	return rep, err
}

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
	var elector *lockcron.Elector
	for {
		var req request
		if in.Decode(&req) != nil {
			return
		}
		var rep reply
		var err error
		switch req.Op {
		case "Tick":
			rep, err = runTick(l, req.Tick)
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
