package main

import (
	"fmt"
	"math"
	"os"
	"os/exec"
	"runtime"
	"runtime/debug"
	"strconv"
	"strings"
	"time"

	"github.com/redis/go-redis/v9"
)

// introduction describes the date, versions and machine of the measurements.
func (s *env) introduction() string {
	var b strings.Builder
	if s.quick {
		b.WriteString("**A `-quick` run: too noisy to quote.** ")
	}
	fmt.Fprintf(&b, "Measured on %s", time.Now().Format("2 January 2006"))
	if commit, err := exec.Command("git", "rev-parse", "--short", "HEAD").Output(); err == nil {
		fmt.Fprintf(&b, " at commit %s", strings.TrimSpace(string(commit)))
	}
	b.WriteString(" with ")
	fmt.Fprintf(&b, "%s, %s, ", strings.Replace(runtime.Version(), "go", "Go ", 1), strings.Join(versions(), ", "))
	info := must(s.client(true).Info(s.ctx, "server").Result())
	server := "Redis " + field(info, "redis_version")
	if v := field(info, "valkey_version"); v != "" {
		server = "Valkey " + v
	}
	processors := must(os.ReadFile("/proc/cpuinfo"))
	kernel := must(exec.Command("uname", "-sm").Output())
	fmt.Fprintf(&b, "%s; %s, %d cores, GOMAXPROCS %d, %s.", server,
		field(string(processors), "model name"), runtime.NumCPU(), runtime.GOMAXPROCS(0),
		strings.TrimSpace(string(kernel)))
	return b.String()
}

// versions returns the modules that are compared.
func versions() (list []string) {
	short := map[string]string{
		"github.com/redis/go-redis/v9":     "go-redis",
		"github.com/bsm/redislock":         "bsm/redislock",
		"github.com/go-redsync/redsync/v4": "redsync",
		"github.com/redis/rueidis":         "rueidislock",
		"github.com/zeromicro/go-zero":     "go-zero",
	}
	if info, ok := debug.ReadBuildInfo(); ok {
		for _, m := range info.Deps {
			if name := short[m.Path]; name != "" {
				list = append(list, name+" "+strings.TrimPrefix(m.Version, "v"))
			}
		}
	}
	return list
}

// field returns the value of a "name: value" line in INFO or /proc/cpuinfo.
func field(text, name string) string {
	for line := range strings.Lines(text) {
		if key, value, ok := strings.Cut(line, ":"); ok && strings.TrimSpace(key) == name {
			return strings.TrimSpace(value)
		}
	}
	return ""
}

// infoNumber returns a numeric field of INFO.
func (s *env) infoNumber(rdb *redis.Client, section, name string) float64 {
	return must(strconv.ParseFloat(field(must(rdb.Info(s.ctx, section).Result()), name), 64))
}

// serverCPU returns the CPU time that the server has used, in seconds.
func (s *env) serverCPU(rdb *redis.Client) float64 {
	return s.infoNumber(rdb, "cpu", "used_cpu_user") + s.infoNumber(rdb, "cpu", "used_cpu_sys")
}

// stolenTime returns the CPU time per core that the hypervisor has given to other machines.
func stolenTime() time.Duration {
	const stealColumn, tick = 8, 10 * time.Millisecond
	columns := strings.Fields(string(must(os.ReadFile("/proc/stat"))))
	return time.Duration(must(strconv.Atoi(columns[stealColumn]))) * tick / time.Duration(runtime.NumCPU())
}

// undisturbed measures until a run loses at most 1 % of its time to the hypervisor, whose
// pauses would pass for tail latency. After three runs it returns the least disturbed.
func undisturbed[T any](stolen func() time.Duration, measure func() T) (best T) {
	least := math.Inf(1)
	for runs := 0; runs < 3 && least > 0.01; runs++ {
		start, before := time.Now(), stolen()
		result := measure()
		if share := float64(stolen()-before) / float64(time.Since(start)); share < least {
			best, least = result, share
		}
	}
	return best
}
