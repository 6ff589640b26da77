package main

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/redis/go-redis/v9"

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

// A periodFinding is always printed by doctor, but by show and ls only if it is relevant.
type periodFinding struct {
	explains relevance
	finding
}

// checkPeriod reports on the prefix's grace period and majority. It returns nothing if the
// prefix has no epoch key, or if the server does not reveal enough.
func (o *options) checkPeriod(ctx context.Context, c redis.UniversalClient) []periodFinding {
	key := schema.EpochKey(o.prefix)
	if len(o.urls) > 1 || (o.cluster && !hasHashTag(o.prefix)) {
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
	s.info, s.now = parseInfo(c.Info(ctx, "replication").Val()), c.Time(ctx).Val()
	if s.info["master_replid"] == "" || s.info["role"] == "slave" || s.now.IsZero() {
		return nil
	}
	if slices.ContainsFunc(s.judge(), func(f periodFinding) bool { return f.explains == explainsAny }) {
		s.info = recheckLoading(ctx, c, s.info)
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

func (s periodState) judge() []periodFinding {
	age, current := s.age(s.epoch, s.info["master_replid"])
	if !current {
		return []periodFinding{{explainsFree, finding{Level: "warn", What: "a grace period has yet to begin",
			Why: "The next call with WithGracePeriod begins it, because Redis may have restarted or failed over."}}}
	}
	if s.majorities == nil {
		return []periodFinding{periodBegan(age)}
	}
	var numbers []int
	for _, servers := range slices.Sorted(maps.Keys(s.majorities)) {
		if since, begun := s.age(s.majorities[servers], s.epoch); begun {
			numbers, age = append(numbers, servers), min(age, since)
		}
	}
	return append(judgeMajority(numbers, readLinks(s.info)), periodBegan(age))
}

// judgeMajority takes the numbers with which WithMajority has found a majority in this
// epoch, in rising order. Redis does not record which of them are still in use.
func judgeMajority(numbers []int, links replicaLinks) []periodFinding {
	up := 1 + links.up
	servers := count(up, "server")
	switch i := slices.IndexFunc(numbers, func(n int) bool { return up <= n/2 }); {
	case i == 0:
		return []periodFinding{{explainsAny, finding{Level: "warn",
			What: fmt.Sprintf("the majority is missing for WithMajority(%d), with %s up", numbers[i], servers),
			Why: "A process that uses this option can neither acquire nor renew a lock, " +
				"but its attempts may appear as holders.",
			Do: "Check INFO replication on each replica, and bring it back."}}}
	case i > 0:
		return []periodFinding{{mayExplainFree, finding{Level: "ok",
			What: fmt.Sprintf("%d servers are up, which is enough for WithMajority(%d)", up, numbers[i-1]),
			Why:  fmt.Sprintf("If a process uses WithMajority(%d), its calls may be failing.", numbers[i])}}}
	case len(numbers) == 0: // either the option is not in use, or the replicas have not returned
		return []periodFinding{{mayExplainFree, finding{Level: "ok",
			What: "no call has recorded a majority on this primary, with " + servers + " up",
			Why:  "That matters only if the service uses WithMajority, whose calls may then be failing."}}}
	}
	return nil
}

func periodBegan(age time.Duration) periodFinding {
	f := periodFinding{explainsNone, finding{Level: "ok",
		What: fmt.Sprintf("the last grace period began %v ago", age.Truncate(time.Second)),
		Why:  "It is over, unless the service's WithGracePeriod is longer than that."}}
	if age < recentPeriod {
		f.explains = explainsFree
		f.Why = "It may still be delaying calls, if the service's WithGracePeriod is longer than that."
	}
	return f
}

// hintUnlessExplained returns freeHint, unless a finding is a likelier cause of a free lock.
func hintUnlessExplained(findings []periodFinding) string {
	if slices.ContainsFunc(findings, func(f periodFinding) bool { return f.explains >= explainsFree }) {
		return ""
	}
	return freeHint
}

// describePeriod returns, as sentences, the findings that can explain a lock's state.
func describePeriod(findings []periodFinding, free bool) (text string) {
	for _, f := range findings {
		if f.explains == explainsAny || (f.explains != explainsNone && free) {
			text += strings.ToUpper(f.What[:1]) + f.What[1:] + ". " + f.Why + "\n"
		}
	}
	return text
}
