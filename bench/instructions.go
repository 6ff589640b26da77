package main

import (
	"fmt"
	"os/exec"
	"regexp"
	"strconv"
)

// Instructions are counted with callgrind, because cloud machines often lack hardware
// counters. A child runs under it twice, with different numbers of operations, and the
// difference gives the cost per operation.
const fewOps, moreOps = 500, 1500

// repeatJob makes a child repeat one of the pairings.
type repeatJob struct {
	Name, Client string
	Ops          int
}

func (j repeatJob) run(s *env) any {
	for _, row := range s.pairings() {
		if row.name == j.Name && row.client == j.Client {
			check(repeat(j.Ops, row.op))
		}
	}
	return nil
}

func (s *env) countsInstructions() bool {
	_, err := exec.LookPath("valgrind")
	return err == nil && s.instructions
}

func (s *env) instructionsText() string {
	if s.countsInstructions() {
		return "Instructions are counted in user space by callgrind, with garbage collection off."
	}
	return "Instructions are not counted: that needs valgrind, and `-quick` skips it."
}

// instructionsOf returns the instructions per operation: "" if counting is off, and "?"
// if it failed.
func (s *env) instructionsOf(row pairing) string {
	if !s.countsInstructions() {
		return ""
	}
	s.progress("counting instructions: %s, %s", row.name, row.client)
	few, more := s.callgrind(row, fewOps), s.callgrind(row, moreOps)
	if few == 0 || more == 0 {
		return "?"
	}
	return fmt.Sprint((more - few) / (moreOps - fewOps))
}

var collected = regexp.MustCompile(`Collected : (\d+)`)

// callgrind counts a child's instructions, or returns 0 on failure. Go's preemption
// signals and multiple threads sometimes crash valgrind, hence the settings and the
// retries.
func (s *env) callgrind(row pairing, ops int) int {
	for range 3 {
		j := job{URL: s.url, Repeat: &repeatJob{row.name, row.client, ops}}
		cmd := j.command(s.ctx, "valgrind", "--tool=callgrind", "--callgrind-out-file=/dev/null")
		cmd.Env = append(cmd.Env, "GODEBUG=asyncpreemptoff=1", "GOMAXPROCS=1", "GOGC=off")
		out, err := cmd.CombinedOutput()
		if m := collected.FindSubmatch(out); err == nil && m != nil {
			return must(strconv.Atoi(string(m[1])))
		}
	}
	return 0
}
