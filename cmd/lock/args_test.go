//go:build linux

package main

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/lock/lock/internal/redistest"
)

func TestArgsAccepted(t *testing.T) {
	s := newShortShell(t)
	for line, want := range map[string]string{
		`run h echo ran`:                                  "ran\n",
		`run help echo ran`:                               "ran\n",
		`run j -n --ttl 30 -- echo ran`:                   "ran\n",
		`run -ttl=1m --no-wait=false j echo -h -- --help`: "-h -- --help\n",
		`run -c 'echo ran' j`:                             "ran\n",
		`run -- -j -- printenv LOCK_NAME`:                 "-j\n",
		`run -1 printenv LOCK_NAME`:                       "-1\n",
		`run -c 'echo ran' h`:                             "ran\n",
		`show -- help`:                                    "help is free",
		`list`:                                            "NAME",
		`--url $ADDR show j`:                              "j is free",
		`-u " REDIS://$ADDR/0"$'\r' show j`:               "j is free",
		`--version`:                                       "lock version",
		``:                                                "Subcommands:",
		`-h`:                                              "--cacert",
		`-h run`:                                          "--grace",
		`run --help`:                                      "--grace",
		`help run`:                                        "Both also exclude a plain run of that name",
		`run --generate-shell-completion`:                 "--shared\n--exclusive\n",
		`break --generate-shell-completion`:               "--read-write\n",
		`help break`:                                      "--now",
		`man`:                                             ".SH DOCTOR",
		`completion bash >c; . ./c; COMP_WORDS=(lock run); _lock lock --gr; echo $COMPREPLY`: "--grace",
	} {
		s.expect("lock "+line, 0, want)
	}
	s.expect(`lock inspect h --json`, 0, `{"name":"h","state":"free","remaining_seconds":0,"waiting":0}`)
}

func TestArgsReleasedForms(t *testing.T) {
	s := newShortShell(t)
	for line, want := range map[string]string{
		`--url $REDIS_URL`:              "Subcommands:",
		`-h --json`:                     "Subcommands:",
		`-h run --ttl 1s`:               "--grace",
		`run h`:                         "--grace",
		`break help`:                    "--now",
		`break --yes=false help`:        "--now",
		`doctor help`:                   "--probe",
		`completion`:                    "pwsh",
		`help completion bash`:          "pwsh",
		`completion ` + completionFlag:  "pwsh",
		`run j -c '' && echo ran`:       "ran\n",
		`run ' -n' j echo ran`:          "ran\n",
		`run —x printenv LOCK_NAME`:     "—x\n",
		`run $REDIS_URL echo ran`:       "ran\n",
		`--url $REDIS_URL#label show j`: "j is free",
	} {
		s.expect("lock "+line, 0, want)
	}
	s.expect(`lock break --yes help`, exitFailure, "help is free")
	s.expect(`lock run j lock run -n -E -1 j true`, 255)
	require.Equal(t, "\n", s.expect(`lock run j -- echo ran `+completionFlag, 0))
}

func TestArgsRefusedBeforeLocking(t *testing.T) {
	s := newShortShell(t)
	proxy := s.proxy()
	for line, want := range map[string]string{
		`-h ${ADDR%:*} -p ${ADDR#*:} run j -- true`: "--url",
		`run -h ${ADDR%:*} j true`:                  "--url",
		`-h $UNSET run j -- true`:                   "--url",
		`-h h run j true`:                           "--url",
		`run j $REDIS_URL true`:                     "--url",
		`ls redis://:secret@$ADDR`:                  "--url",
		`--url '' ls`:                               "HOST:PORT",
		`-u $ADDR -u $ADDR ls`:                      "three",
		`-n run j true`:                             "after lock run",
		`ls -n 3`:                                   "for a database",
		`--ttl 5 doctor`:                            "lock run or lock doctor",
		`run --semaphore j true`:                    "--permits",
		`run --pass:secret j true`:                  "option --pass: put",
		`run --prefx a j true`:                      "unexpected option --prefx",
		`run '--prefix a' j true`:                   "are one argument",
		`run --prefix$'\xc2\xa0'a j true`:           "are one argument",
		`run $'\xe2\x80\x91'n true true`:            "dash",
		`run --grace 10 j true`:                     "--grace-period?",
		`run -w 0 j true`:                           "--wait",
		`run -E 256 j true`:                         "0 to 255",
		`run -E -256 j true`:                        "0 to 255",
		`run -nE0 j true`:                           "-n -E 0",
		`run –n j true`:                             "dash",
		`run --ttl 1,5 j true`:                      "1.5s",
		`run --max-hold -1s j true`:                 "--max-hold",
		`run --ttl 0 --grace 0 j true`:              "TTL",
		`run --grace 6 j true`:                      "--ttl 12s",
		`run --grace-period 2 --grace 2 j true`:     "caps at 2s",
		`run --grace-period 1us j true`:             "at least 10ms",
		`run --grace-period -1s j true`:             "--grace-period",
		`run --grace-period 99999h j true`:          "not between",
		`run -s -x j true`:                          "not both",
		`run -s --permits 2 j true`:                 "selects a semaphore",
		`run -x --keys j true`:                      "does not support --keys",
		`run -s --fence j true`:                     "has no fence",
		`run --read-write j true`:                   "use --shared or --exclusive",
		`run -e j true`:                             "use --exclusive",
		`run –shared j true`:                        "dash",
		`show --shared j`:                           "use --read-write",
		`show --read-write --keys j`:                "does not support --keys",
		`break --read-write --semaphore j`:          "not both",
		`run --majority 3 j true`:                   "add --grace-period 10s",
		`run --majority 1 j true`:                   "at least 3",
		`run --majority 2 j true`:                   "at least 3",
		`run --majority j true`:                     "count the primary",
		`run --replicas -1 j true`:                  "--replicas",
		`run --replicas all j true`:                 "--replicas",
		`run j --ttl`:                               "missing value",
		`run j -c echo hello`:                       "quotes",
		`run j -- -n true`:                          "NAME -- COMMAND",
		`run j`:                                     "COMMAND",
		`run '' true`:                               "NAME",
		`j true`:                                    "[--url HOST:PORT] run|ls|show|watch|break|doctor|help\n",
		`$ADDR ls`:                                  "--url",
		`ls a b`:                                    "[PATTERN]",
		`show --key k j`:                            "--keys",
		`watch --every 0`:                           "positive",
	} {
		s.expect("lock "+line, exitUsage, want)
	}
	require.Zero(t, proxy.Count(redistest.Any()))
}
