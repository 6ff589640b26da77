package doctor

import (
	"fmt"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/lock/lock/cmd/lock/internal/serverinfo"
)

func TestJudgeUnsafeServer(t *testing.T) {
	for what, info := range map[string]map[string]string{
		"replica":        {"role": "slave"},
		"cluster":        {"cluster_enabled": "1"},
		"evicts any key": {"maxmemory": "1", "maxmemory_policy": "allkeys-lru"},
	} {
		require.Regexp(t, `{bad [^}]*`+what, fmt.Sprint(judge(info, false)))
	}
}

func TestJudgeVersion(t *testing.T) {
	for version, level := range map[string]string{
		"5.0.14": "bad", "6.0.16": "bad", "6.2.0": "ok", "7.0.15": "ok", "10.0.0": "ok", "": "ok",
	} {
		assert.Equal(t, level, judge(map[string]string{"redis_version": version}, false)[0].Level, version)
	}
}

func TestJudgeOffersAnotherServerForCache(t *testing.T) {
	for _, policy := range []string{"allkeys-lru", "volatile-lru"} {
		advice := fmt.Sprint(judge(map[string]string{"maxmemory": "1", "maxmemory_policy": policy}, false))
		assert.Contains(t, advice, "another server, unless a second holder only wastes work")
	}
}

func TestJudgeEvictionPolicy(t *testing.T) {
	for text, want := range map[string]string{
		"":                                     "{warn the eviction policy is unknown",
		"maxmemory:1":                          "{warn the eviction policy is unknown",
		"maxmemory:1 maxmemory_policy:another": "{warn the eviction policy is unknown: another",
		"maxmemory:0":                          "{ok Redis evicts nothing",
		"maxmemory_policy:noeviction":          "{ok Redis evicts nothing",
		"maxmemory_policy:volatile-ttl":        "{warn Redis evicts keys with a TTL",
		"maxmemory_policy:allkeys-lfu":         "{bad Redis evicts any key",
	} {
		findings := judge(serverinfo.Parse(strings.ReplaceAll(text, " ", "\r\n")), false)
		require.Len(t, findings, 2, "the version and the policy")
		assert.Contains(t, fmt.Sprint(findings[1]), want, text)
	}
}

func TestIsFullWithoutExpiringKeys(t *testing.T) {
	for policy, want := range map[string]bool{
		"noeviction": true, "volatile-lru": true, "allkeys-lru": false, "": true,
	} {
		assert.Equal(t, want, isFull(map[string]string{
			"maxmemory": "100", "used_memory": "100", "maxmemory_policy": policy, "db0": "keys=5,expires=0,avg_ttl=0",
		}), policy)
	}
}

func TestJudgeEnablesAppendOnlyFileBeforeRestart(t *testing.T) {
	advice := fmt.Sprint(judge(map[string]string{"aof_enabled": "0"}, false))
	require.Regexp(t, `CONFIG SET appendonly yes.*INFO persistence.*configuration file`, advice)
}

func TestJudgeKeepsDefaultFsyncWithReplicas(t *testing.T) {
	for _, enabled := range []string{"0", "1"} {
		advice := fmt.Sprint(judge(map[string]string{"aof_enabled": enabled}, false))
		require.NotContains(t, advice, "CONFIG SET appendfsync")
		require.Contains(t, advice, "With replicas, appendfsync should be everysec")
	}
}
