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
	URL      string
	Contend  *contendJob
	Hold     *holdJob
	Arrivals *arrivalsJob
	Release  *releaseJob
	Burst    *burstJob
}

func (j job) run(s *env) any {
	switch {
	case j.Contend != nil:
		return j.Contend.run(s)
	case j.Hold != nil:
		return j.Hold.run(s)
	case j.Arrivals != nil:
		return j.Arrivals.run(s)
	case j.Release != nil:
		return j.Release.run(s)
	default:
		return j.Burst.run(s)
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
	return j.runBy(ctx, append(before, must(os.Executable()))...)
}

// runBy is like command, for another build of this program.
func (j job) runBy(ctx context.Context, argv ...string) *exec.Cmd {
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

// inChildren runs the jobs at the same time, each in a child, and returns their results.
func inChildren[R any](s *env, jobs []job) []R {
	results := make([]R, len(jobs))
	check(each(len(jobs), func(i int) (err error) {
		results[i], err = resultOf[R](jobs[i].command(s.ctx))
		return err
	}))
	return results
}
