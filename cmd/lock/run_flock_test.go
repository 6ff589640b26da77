//go:build linux

package main

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/lock/lock/internal/redistest"
)

// TestRunMatchesFlock runs the same scripts on a terminal, with $L as flock and
// as lock run.
func TestRunMatchesFlock(t *testing.T) {
	const prompt = `echo $$ >pid; read x </dev/tty; echo "<$x>"`
	answer := func(p *session) {
		p.pid("pid")
		p.press("typed\n")
	}
	ctrlC := func(p *session) {
		p.pid("pid")
		p.press("\x03")
	}
	for name, c := range map[string]struct {
		line, job string
		act       func(*session)
		status    int
		output    string
		linuxOnly bool
	}{
		"exit status":       {line: `$L ./job`, job: `test -t 0 && test -t 1 && exit 7`, status: 7},
		"no shebang":        {line: `echo 'echo "<$1>"' >bare; chmod +x bare; $L bare 'a b'`, output: "<a b>"},
		"dot in PATH":       {line: `PATH=.:$PATH $L job`, job: `exit 7`, status: 7},
		"descriptor":        {line: `$L ./job 7<<<seven`, job: `cat <&7`, output: "seven"},
		"closed pipe":       {line: `set -o pipefail; $L yes | true`, status: 128 + 13},
		"inherited child":   {line: `$L echo a > >(wc -l >n); until grep 1 n; do sleep 0.05; done`},
		"prompt":            {line: `$L ./job`, job: prompt, act: answer, output: "<typed>"},
		"piped prompt":      {line: `echo in | $L ./job`, job: prompt, act: answer, output: "<typed>"},
		"pager":             {line: `$L yes | ./job`, job: prompt, act: answer, output: "<typed>"},
		"terminal returned": {line: `$L true; ./job`, job: prompt, act: answer, output: "<typed>"},
		"background prompt": {
			// The first fg fails if bash has not yet seen the job stop.
			line: `set -m; $L ./job & read; fg || fg`, job: prompt, output: "<typed>",
			act: func(p *session) {
				job := p.pid("pid")
				stopped := func() bool { return processState(job) == "T" }
				require.Eventually(p.t, stopped, patience, 10*time.Millisecond)
				p.press("\ntyped\n")
			},
		},
		"ctrl-c":             {line: `$L ./job; touch next`, job: prompt, act: ctrlC, status: 130},
		"ctrl-c redirected":  {line: `$L ./job >log; touch next`, job: idle, act: ctrlC, status: 130},
		"ctrl-c other group": {line: `$L timeout 60 ./job; touch next`, job: idle, act: ctrlC, status: 130},
		"ctrl-c handled": {
			line: `trap '' HUP; $L ./job; touch next`, act: ctrlC, status: 130, linuxOnly: true,
			job: `trap 'exit 1' INT; ` + idle,
		},
		"kill 0 under setsid": {
			line: `$L setsid ./job; echo "<$?>"`, job: `kill 0`, output: "<143>", linuxOnly: true,
		},
		"nohup": {line: `nohup $L ./job`, job: `kill -HUP $PPID $$; exit 7`, status: 7},
	} {
		for _, tool := range []string{"flock", "lock run", "lock-group run"} {
			if c.linuxOnly && tool == "lock-group run" {
				continue
			}
			t.Run(name+"/"+tool, func(t *testing.T) {
				redistest.Program(t, "flock", "util-linux")
				s := newShell(t)
				s.script("job", c.job)
				p := s.start("L='" + tool + " j'; " + c.line)
				if c.act != nil {
					c.act(p)
				}
				s.await("output", c.output)
				p.exits(c.status)
				require.NoFileExists(t, s.path("next"))
			})
		}
	}
}
