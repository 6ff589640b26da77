package doctor

import (
	"errors"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/lock/lock/cmd/lock/internal/serverinfo"
)

func TestServersAreCountedOnlyIfAllLinksAreUpAndDistinct(t *testing.T) {
	for second, want := range map[string]struct {
		servers int
		seen    string
	}{
		"ip=a,port=2,state=online,offset=2,lag=2":                       {3, "2 replicas (2 up)"},
		"ip=a,port=2,state=online,offset=2,lag=3":                       {0, "2 replicas (1 up)"},
		"ip=a,port=2,state=online,offset=0,lag=0":                       {0, "2 replicas (1 up)"},
		"ip=a,port=2,state=wait_bgsave,offset=0,lag=0":                  {0, "2 replicas (1 up)"},
		"ip=a,port=1,state=online,offset=2,lag=0":                       {0, "(2 up), some at the same address"},
		"ip=a,port=1,state=wait_bgsave,offset=0,lag=0,type=rdb-channel": {0, "(1 up), some at the same address"},
		"ip=a,port=0,state=wait_bgsave,offset=0,lag=0":                  {2, "1 replica (1 up)"},
		"ip=b,port=0,state=online,offset=2,lag=0":                       {2, "1 replica (1 up)"},
		"": {0, "counts 1 more"},
	} {
		info := serverinfo.Parse(
			"connected_slaves:2\r\nslave0:ip=a,port=1,state=online,offset=1,lag=0\r\nslave1:" + second)
		servers, seen := countServers(serverinfo.ReadLinks(info), knownReplicas{})
		require.Equal(t, want.servers, servers, second)
		require.Contains(t, seen.What, want.seen)
	}
}

func TestServersAreCountedOnlyIfSourcesAgree(t *testing.T) {
	for known, want := range map[knownReplicas]int{
		{listed: 2}: 3, {listed: 1}: 0, {listed: 3}: 0, {listed: 2, down: 1}: 0, {err: errors.New("NOPERM")}: 0,
	} {
		known.source = "Sentinel"
		servers, _ := countServers(serverinfo.Links{Listed: 2, Up: 2, Addresses: 2}, known)
		require.Equal(t, want, servers, "%+v", known)
	}
}

func TestPlaceholderRunIDsAreNotCompared(t *testing.T) {
	for length, level := range map[int]string{0: "warn", 1: "warn", runIDLen - 1: "warn", runIDLen: "bad"} {
		seen, ids := nodesByRunID{}, []string{strings.Repeat("a", length)}
		seen.check(0, ids, false)
		findings := seen.check(1, ids, false)
		require.Len(t, findings, 1)
		require.Equal(t, level, findings[0].Level, length)
	}
}
