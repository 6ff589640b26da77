// Package doctor implements lock doctor, which checks whether a server is suitable for locks.
// Most checks are called from examinePrimaries, and return findings. Only --probe may write to Redis.
package doctor

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/lock/lock"
	"github.com/lock/lock/cmd/lock/internal/cli"
	"github.com/lock/lock/cmd/lock/internal/connect"
	"github.com/lock/lock/cmd/lock/internal/exit"
	"github.com/lock/lock/cmd/lock/internal/output"
	"github.com/lock/lock/cmd/lock/internal/serverinfo"
	"github.com/lock/lock/internal/schema"
)

// doctor holds the flags and the result of lock doctor.
type doctor struct {
	conn  *connect.Config
	out   *output.Config
	probe bool
	user  string
	bad   bool // a finding has been bad
}

// Command returns lock doctor.
func Command(conn *connect.Config, out *output.Config) cli.Command {
	d := &doctor{conn: conn, out: out}
	return cli.Command{Run: d.run, Flags: []cli.Flag{
		cli.Bool(&d.probe, "probe", "", "also acquire and release a lock with a random name"),
		cli.Duration(&conn.TTL, "ttl", "the TTL of your locks (default 10s)"),
		cli.String(&d.user, "as", "", "USER", "check this Redis user's permissions, not your own"),
	}}
}

// finding is the result of one check.
type finding struct {
	Level string `json:"level"`         // ok, warn, or bad if locks cannot be relied on, which makes the exit status 1
	What  string `json:"what"`          // what was found
	Why   string `json:"why,omitempty"` // its consequence
	Do    string `json:"do,omitempty"`  // the remedy
}

// report prints findings.
func (d *doctor) report(findings ...finding) {
	for _, f := range findings {
		d.bad = d.bad || f.Level == "bad"
		f.What = output.Redact(f.What)
		if d.out.JSON {
			_ = output.PrintJSON(f) // the exit status carries the result
			continue
		}
		fmt.Printf("%-4s  %s\n", f.Level, output.Escape(f.What))
		for _, more := range []string{f.Why, f.Do} {
			if more != "" {
				fmt.Printf("      %s\n", output.Escape(more))
			}
		}
	}
}

func unusable(err error) finding {
	f := finding{Level: "bad", What: "cannot use the server: " + err.Error()}
	switch {
	case connect.IsDenied(err):
		f.Do = "Allow the refused command, or connect as an administrator and pass --as USER."
	case !exit.HasStatus(err) && !connect.IsReply(err): // those name their own causes
		f.Do = "Check the address, the server and the network."
	}
	return f
}

func (d *doctor) run(ctx context.Context, _ []string) error {
	d.out.WarnUnlessVerbatim(d.conn.Mistakes()...)
	endpoints, err := d.conn.Endpoints()
	if err != nil {
		return err
	}
	clients := connect.NewClients(endpoints)
	if _, err := d.conn.NewLocker(clients, connect.Plain); err != nil { // validates the flags
		return err
	}
	nodes := nodesByRunID{}
	for i, e := range endpoints {
		if len(endpoints) > 1 {
			d.report(finding{Level: "ok", What: fmt.Sprintf("node %d:", i)})
		}
		var runIDs []string
		clusterNode, err := e.Handshake(ctx)
		if clusterNode && len(endpoints) == 1 && e.Single != nil && e.Single.DB != 0 { // as Connect refuses it
			return exit.Usagef("the server is a cluster node: %s", connect.ClusterDatabaseHint)
		}
		if err == nil {
			runIDs, err = d.examinePrimaries(ctx, e, clients[i])
		}
		if err != nil {
			d.report(unusable(err))
			continue
		}
		if len(endpoints) > 1 {
			d.report(nodes.check(i, runIDs, d.probe)...)
		}
		for _, f := range serverinfo.CheckPeriod(ctx, clients[i], d.conn) {
			d.report(finding{f.Level, f.What, f.Why, f.Do})
		}
		d.report(checkBalancer(ctx, e, runIDs)...)
	}
	if d.probe && !d.bad {
		d.report(d.tryLock(ctx, clients))
	}
	if d.bad {
		return exit.Errorf(exit.Failure, "")
	}
	return nil
}

// examinePrimaries checks a server, or each primary of a cluster, because each has its own
// configuration and ACL. It returns the run_id of each that replied, or "" for one that reports none.
func (d *doctor) examinePrimaries(
	ctx context.Context, e connect.Endpoint, c redis.UniversalClient,
) (runIDs []string, err error) {
	check := func(c redis.UniversalClient) {
		if info, ok := d.examine(ctx, c); ok {
			runIDs = append(runIDs, info["run_id"])
			durability := d.checkDurability(ctx, c, info, askForReplicas(ctx, e, c))
			d.report(slices.Concat(d.checkRestart(ctx, c, info), durability, d.checkPermissions(ctx, c))...)
		}
	}
	cluster, ok := c.(*redis.ClusterClient)
	if !ok {
		check(c)
		return runIDs, nil
	}
	// ForEachMaster would include dead primaries that have been replaced.
	seen := map[*redis.Client]bool{}
	for slot := range schema.Slots {
		primary, err := cluster.MasterForKey(ctx, schema.InSlot(slot))
		if err != nil {
			return nil, err
		}
		if !seen[primary] {
			seen[primary] = true
			d.report(finding{Level: "ok", What: "primary " + primary.Options().Addr + ":"})
			check(primary)
		}
	}
	return runIDs, nil
}

// examine checks one server. It returns the fields of INFO, if that is allowed,
// and whether the server replied.
func (d *doctor) examine(ctx context.Context, c redis.UniversalClient) (info map[string]string, ok bool) {
	trip, err := roundTrip(ctx, c)
	if err != nil {
		d.report(unusable(err))
		return nil, false
	}
	f := finding{Level: "ok", What: fmt.Sprintf("a round trip takes %v", trip.Round(10*time.Microsecond))}
	if trip > d.conn.TTL/50 {
		f = finding{"warn", f.What,
			fmt.Sprintf("With a TTL of %v, a few slow replies in a row can lose a lock.", d.conn.TTL),
			"Use a longer TTL or a closer server."}
	}
	d.report(f)
	asked := time.Now()
	if now, err := c.Time(ctx).Result(); err == nil {
		tolerance := time.Second + time.Since(asked) // a slow reply is no sign of a wrong clock
		if ahead := time.Until(now).Round(time.Millisecond); ahead.Abs() > tolerance {
			d.report(finding{"warn", fmt.Sprintf("the server's clock differs from this machine's by %v", ahead),
				"Leases are unaffected, but WithClockFencing needs servers whose clocks agree.",
				"Synchronise the clocks with NTP. Slew the server's, because a jump forward expires locks early."})
		}
	}
	if d.conn.Cluster {
		if state, err := c.ClusterInfo(ctx).Result(); err == nil && !strings.Contains(state, "cluster_state:ok") {
			// Not CLUSTER SHARDS, in which a node can hang during a switchover.
			d.report(finding{"bad", "the cluster does not serve all slots",
				"Some names can't be locked.",
				"See CLUSTER INFO and CLUSTER NODES."})
		}
	}
	text, err := c.Info(ctx).Result()
	if err != nil {
		do := "Check them in the server's configuration."
		if connect.IsDenied(err) {
			do = "Run it as an administrator."
		}
		d.report(finding{"warn", "cannot check the version, eviction, replicas or persistence: " + err.Error(), "", do})
		return nil, true
	}
	info = serverinfo.Parse(text)
	d.report(judge(info, d.conn.Cluster)...)
	return info, true
}

func roundTrip(ctx context.Context, c redis.UniversalClient) (least time.Duration, err error) {
	for range 5 {
		begin := time.Now()
		if err := c.Ping(ctx).Err(); err != nil {
			return 0, err
		}
		if d := time.Since(begin); least == 0 || d < least {
			least = d
		}
	}
	return least, nil
}

// tryLock implements --probe. It acquires a test lock and releases it to a waiting Locker.
func (d *doctor) tryLock(ctx context.Context, clients []redis.UniversalClient) finding {
	bad := func(err error) finding {
		if errors.Is(err, lock.ErrGracePeriod) {
			return pauseFinding("the test lock met a pause", err)
		}
		return finding{"bad", "the test lock failed: " + err.Error(), "",
			"Fix this error and try again."}
	}
	waits, fell := make(chan struct{}), error(nil)
	watch := func(e lock.Event) {
		switch e.Kind {
		case lock.Waiting:
			close(waits)
		case lock.FellBack:
			fell = e.Err
		}
	}
	first, err := d.conn.NewLocker(clients, connect.Plain, lock.WithMaxWait(5*time.Second))
	if err != nil {
		return bad(err)
	}
	second, err := d.conn.NewLocker(clients, connect.Plain, lock.WithMaxWait(5*time.Second), lock.WithObserver(watch))
	if err != nil {
		return bad(err)
	}
	name, next := "doctor:"+rand.Text(), make(chan error, 1)
	err = first.Do(ctx, name, func(held context.Context) error {
		if err := second.TryDo(ctx, name, nothing); !errors.Is(err, lock.ErrHeld) {
			return fmt.Errorf("a second caller was not refused: %w", err)
		}
		go func() { next <- second.Do(ctx, name, nothing) }()
		select {
		case <-waits:
		case <-held.Done():
		}
		return context.Cause(held)
	})
	if err == nil {
		err = <-next
	}
	if err != nil {
		return bad(err)
	}
	_ = second.Wait(ctx) // for its observer
	if fell != nil {
		return finding{"warn", "the test lock worked, but needed a fallback: " + fell.Error(),
			"Waiters may be slower to get a lock.",
			"Allow the refused command or channel."}
	}
	return finding{Level: "ok", What: "the test lock excluded a second caller until it was released"}
}

func nothing(context.Context) error { return nil }
