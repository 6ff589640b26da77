// Package serverinfo reads what a server reveals about a prefix's grace period and its majority of replicas.
// lock doctor reports all of it, and lock show and lock ls report what can explain a lock's state.
package serverinfo

import (
	"context"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/lock/lock/cmd/lock/internal/connect"
	"github.com/lock/lock/cmd/lock/internal/output"
	"github.com/lock/lock/internal/sched"
	"github.com/lock/lock/internal/schema"
)

const (
	// recentPeriod is how long after its start a grace period can explain a free lock.
	// Redis does not store its length.
	recentPeriod = 10 * time.Minute

	// maxServers is the highest number in WithMajority whose key is read.
	maxServers = 15
)

// periodState is what decides whether a prefix is in a grace period: see
// lua/lib/epoch.lua and majority.lua.
type periodState struct {
	epoch      string         // the value of the epoch key
	majorities map[int]string // the values of the majority keys, by number of servers; nil if unreadable
	info       map[string]string
	now        time.Time // on the server
}

// relevance says which states of a lock a finding can explain.
type relevance int

const (
	explainsNone   relevance = iota
	mayExplainFree           // but only under an option that the service may not use
	explainsFree
	explainsAny
)

// A Finding is a statement about a grace period or a majority, in the form that lock doctor prints.
type Finding struct {
	Level, What, Why, Do string
	explains             relevance
}

// Findings are the result of CheckPeriod.
type Findings []Finding

// CheckPeriod reports on the prefix's grace period and majority. It returns nothing if the
// prefix has no epoch key, or if the server does not reveal enough.
func CheckPeriod(ctx context.Context, c redis.UniversalClient, conn *connect.Config) Findings {
	key := schema.EpochKey(conn.Prefix)
	if conn.IsRedlock() || (conn.Cluster && !conn.HasHashTag()) {
		return nil
	}
	if cluster, ok := c.(*redis.ClusterClient); ok {
		primary, err := cluster.MasterForKey(ctx, key)
		if err != nil {
			return nil
		}
		c = primary
	}
	s := periodState{epoch: c.Get(ctx, key).Val(), majorities: map[int]string{}}
	if s.epoch == "" {
		return nil
	}
	pipe, gets := c.Pipeline(), map[int]*redis.StringCmd{}
	for servers := 3; servers <= maxServers; servers++ {
		gets[servers] = pipe.Get(ctx, schema.MajorityKey(key, servers))
	}
	_, _ = pipe.Exec(ctx) // each command has its own error
	for servers, get := range gets {
		value, err := get.Result()
		if err == nil {
			s.majorities[servers] = value
		} else if err != redis.Nil {
			s.majorities = nil
			break
		}
	}
	s.info, s.now = Parse(c.Info(ctx, "replication").Val()), c.Time(ctx).Val()
	if s.info["master_replid"] == "" || s.info["role"] == "slave" || s.now.IsZero() {
		return nil
	}
	if slices.ContainsFunc(s.judge(), func(f Finding) bool { return f.explains == explainsAny }) {
		s.info = RecheckLoading(ctx, c, s.info)
	}
	return s.judge()
}

// age returns how long ago value began, if it is valid for id: see lua/lib/start.lua.
func (s periodState) age(value, id string) (time.Duration, bool) {
	text, found := strings.CutPrefix(value, id+" ")
	ms, err := strconv.ParseInt(text, 10, 64)
	age := s.now.Sub(time.UnixMilli(ms))
	return age, found && err == nil && age >= 0
}

func (s periodState) judge() Findings {
	age, current := s.age(s.epoch, s.info["master_replid"])
	if !current {
		return Findings{{explains: explainsFree, Level: "warn", What: "a grace period has yet to begin",
			Why: "The next call with WithGracePeriod begins it, because Redis may have restarted or failed over."}}
	}
	if s.majorities == nil {
		return Findings{periodBegan(age)}
	}
	var numbers []int
	for _, servers := range slices.Sorted(maps.Keys(s.majorities)) {
		if since, begun := s.age(s.majorities[servers], s.epoch); begun {
			numbers, age = append(numbers, servers), min(age, since)
		}
	}
	return append(judgeMajority(numbers, ReadLinks(s.info)), periodBegan(age))
}

// judgeMajority takes the numbers with which WithMajority has found a majority in this
// epoch, in rising order. Redis does not record which of them are still in use.
func judgeMajority(numbers []int, links Links) Findings {
	up := 1 + links.Up
	servers := output.Count(up, "server")
	switch i := slices.IndexFunc(numbers, func(n int) bool { return up <= n/2 }); {
	case i == 0:
		return Findings{{explains: explainsAny, Level: "warn",
			What: fmt.Sprintf("the majority is missing for WithMajority(%d), with %s up", numbers[i], servers),
			Why: "A process that uses this option can neither acquire nor renew a lock, " +
				"but its attempts may appear as holders.",
			Do: "Check INFO replication on each replica, and bring it back."}}
	case i > 0:
		return Findings{{explains: mayExplainFree, Level: "ok",
			What: fmt.Sprintf("%d servers are up, which is enough for WithMajority(%d)", up, numbers[i-1]),
			Why:  fmt.Sprintf("If a process uses WithMajority(%d), its calls may be failing.", numbers[i])}}
	case len(numbers) == 0: // either the option is not in use, or the replicas have not returned
		return Findings{{explains: mayExplainFree, Level: "ok",
			What: "no call has recorded a majority on this primary, with " + servers + " up",
			Why:  "That matters only if the service uses WithMajority, whose calls may then be failing."}}
	}
	return nil
}

func periodBegan(age time.Duration) Finding {
	f := Finding{explains: explainsNone, Level: "ok",
		What: fmt.Sprintf("the last grace period began %v ago", age.Truncate(time.Second)),
		Why:  "It is over, unless the service's WithGracePeriod is longer than that."}
	if age < recentPeriod {
		f.explains = explainsFree
		f.Why = "It may still be delaying calls, if the service's WithGracePeriod is longer than that."
	}
	return f
}

// HintUnlessExplained returns a hint about a free lock, or "" if a finding is a likelier cause.
func (all Findings) HintUnlessExplained(hint string) string {
	if slices.ContainsFunc(all, func(f Finding) bool { return f.explains >= explainsFree }) {
		return ""
	}
	return hint
}

// Describe returns, as sentences, the findings that can explain a free lock or else one in use.
func (all Findings) Describe(free bool) (text string) {
	for _, f := range all {
		if f.explains == explainsAny || (f.explains != explainsNone && free) {
			text += strings.ToUpper(f.What[:1]) + f.What[1:] + ". " + f.Why + "\n"
		}
	}
	return text
}

// maxLag is how many seconds ago a replica that is up may have sent its last
// acknowledgement. It sends one every second, and INFO lists a silent one as
// online for a minute.
const maxLag = 2

// Links describes the replication links in a primary's INFO. A link is not
// a server: one replica can have two, and replicas behind a proxy share an address.
type Links struct {
	Listed    int    // in any state, except those of tools
	Up        int    // of those, the ones that acknowledge writes
	loading   int    // the online ones that have acknowledged nothing
	Addresses int    // of those that are listed
	Unlisted  int    // counted in connected_slaves, but not described
	Tool      string // the address of an online follower that is no server, or ""
}

// followerPattern matches the INFO value of a replica, or of a tool that acts as one.
var followerPattern = regexp.MustCompile(`^ip=([^,]*),port=(\d+),state=(\w+)(?:,offset=(\d+))?(?:.*,lag=(\d+))?`)

// Parse returns the fields of a reply to INFO.
func Parse(text string) map[string]string {
	info := map[string]string{}
	for line := range strings.Lines(text) {
		key, value, _ := strings.Cut(strings.TrimSpace(line), ":")
		info[key] = value
	}
	return info
}

// ReadLinks reads a primary's INFO. Like lua/lib/majority.lua, it takes a follower
// with port 0 for a tool.
func ReadLinks(info map[string]string) Links {
	var links Links
	addresses := map[string]bool{}
	connected, _ := strconv.Atoi(info["connected_slaves"]) // 0 if unknown
	for i := range connected {
		found := followerPattern.FindStringSubmatch(info[fmt.Sprint("slave", i)])
		if found == nil {
			links.Unlisted++
			continue
		}
		ip, port, online := found[1], found[2], found[3] == "online"
		if port == "0" {
			if online {
				links.Tool = ip
			}
			continue
		}
		links.Listed++
		addresses[ip+":"+port] = true
		switch lag, _ := strconv.Atoi(found[5]); {
		case !online || lag > maxLag:
		case found[4] == "0" && info["master_repl_offset"] != "0":
			links.loading++
		default:
			links.Up++
		}
	}
	links.Addresses = len(addresses)
	return links
}

// RecheckLoading returns info, or a later one if a replica seems to be loading its data.
// One that has just reconnected looks the same until its first acknowledgement.
func RecheckLoading(ctx context.Context, c redis.UniversalClient, info map[string]string) map[string]string {
	if ReadLinks(info).loading > 0 {
		sched.Sleep(ctx, maxLag*time.Second)
		if text, err := c.Info(ctx, "replication").Result(); err == nil {
			return Parse(text)
		}
	}
	return info
}
