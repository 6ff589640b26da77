package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
)

// childJob is the environment variable that holds a child process's job.
const childJob = "LOCK_BENCH_JOB"

// job is a child's task. Exactly one of the pointers is set. The child uses the server at
// URL, and writes its result to stdout as JSON.
type job struct {
	URL     string
	Contend *contendJob
	Hold    *holdJob
	Repeat  *repeatJob
	Burst   *burstJob
	Busy    *busyJob
}

func (j job) run(s *env) any {
	switch {
	case j.Contend != nil:
		return j.Contend.run(s)
	case j.Hold != nil:
		return j.Hold.run(s)
	case j.Repeat != nil:
		return j.Repeat.run(s)
	case j.Burst != nil:
		return j.Burst.run(s)
	default:
		return j.Busy.run(s)
	}
}

func child(text string) error {
	s := &env{ctx: context.Background()}
	defer s.close()
	return try(func() {
		var j job
		check(json.Unmarshal([]byte(text), &j))
		s.url = j.URL
		check(json.NewEncoder(os.Stdout).Encode(j.run(s)))
	})
}

// command returns a command that runs the job in a child, with before as a prefix of its
// command line.
func (j job) command(ctx context.Context, before ...string) *exec.Cmd {
	argv := append(before, must(os.Executable()))
	cmd := exec.CommandContext(ctx, argv[0], argv[1:]...)
	cmd.Env = append(os.Environ(), childJob+"="+string(must(json.Marshal(j))))
	return cmd
}

// resultOf runs a child and decodes its result.
func resultOf[R any](cmd *exec.Cmd) (result R, err error) {
	out, err := cmd.Output()
	if failed := (*exec.ExitError)(nil); errors.As(err, &failed) {
		err = fmt.Errorf("%w: %s", err, failed.Stderr)
	}
	if err != nil {
		return result, err
	}
	return result, json.Unmarshal(out, &result)
}
