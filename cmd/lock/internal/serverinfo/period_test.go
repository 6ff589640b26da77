package serverinfo

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func TestReplicasThatLoadAreNoMajority(t *testing.T) {
	s := periodState{epoch: "id 1", majorities: map[int]string{3: "id 1 2"}, now: time.Now(),
		info: Parse("master_replid:id\nmaster_repl_offset:9\nconnected_slaves:2\n" +
			"slave0:ip=a,port=1,state=online,offset=0,lag=0\nslave1:ip=b,port=1,state=online,offset=0,lag=0")}
	for _, free := range []bool{true, false} {
		require.Contains(t, s.judge().Describe(free), "missing for WithMajority(3), with 1 server up.")
	}
	s.info["slave1"] = "ip=b,port=1,state=online,offset=5,lag=0"
	require.Empty(t, s.judge().Describe(true))
}

func TestMajorityThatWasNeverFoundIsOnlyPossibleCause(t *testing.T) {
	findings := judgeMajority(nil, Links{Listed: 1, Up: 1})
	require.Contains(t, findings.Describe(true), "with 2 servers up. That matters only if")
	require.Empty(t, findings.Describe(false))
	require.Equal(t, "hint", findings.HintUnlessExplained("hint"))
}

func TestOnlyRecentPeriodExplainsFreeLock(t *testing.T) {
	require.Equal(t, explainsFree, periodBegan(recentPeriod-time.Second).explains)
	require.Equal(t, explainsNone, periodBegan(recentPeriod).explains)
}

func TestPeriodIgnoresOutdatedKeys(t *testing.T) {
	s := periodState{
		epoch: "id 5000", majorities: map[int]string{3: "id 1000 2000", maxServers: "id 5000 7000"},
		info: map[string]string{"master_replid": "id"}, now: time.UnixMilli(9000),
	}
	text := s.judge().Describe(true)
	require.Contains(t, text, "The last grace period began 2s ago.")
	require.NotContains(t, text, "WithMajority(3)")

	s.now = time.UnixMilli(4999) // the clock was set back
	require.Contains(t, s.judge().Describe(true), "A grace period has yet to begin")
}

func TestReplicaOfUnwrittenPrimaryIsUp(t *testing.T) {
	info := Parse("master_repl_offset:0\nconnected_slaves:1\nslave0:ip=a,port=1,state=online,offset=0,lag=0")
	require.Equal(t, 1, ReadLinks(info).Up)
}
