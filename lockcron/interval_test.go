package lockcron_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/go-co-op/gocron/v2"
	"github.com/stretchr/testify/require"

	"github.com/lock/lock"
)

// staggered starts three processes, 17 s apart, with one job each.
func staggered(w *world, def gocron.JobDefinition, opts ...gocron.JobOption) {
	for range 3 {
		w.add(w.process(), def, "job", 5*time.Millisecond, opts...)
		time.Sleep(17 * time.Second)
	}
}

func TestEachSpellingOfEveryRunsOncePerInterval(t *testing.T) {
	for name, def := range map[string]gocron.JobDefinition{
		"newline":           gocron.CronJob("@every 1m\n", false),
		"zone and fraction": gocron.CronJob("CRON_TZ=Asia/Tokyo @every 1m0.5s", false),
		"carriage return":   gocron.CronJob("TZ=UTC @every 60s\r\n", true),
		"spaces":            gocron.CronJob(" \t@every +1m ", false),
	} {
		t.Run(name, func(t *testing.T) {
			onRedis(t, func(t *testing.T, w *world) {
				logged := captureLog(t)
				staggered(w, def)
				w.sleepUntil(time.Hour + 59*time.Second)
				require.Len(t, w.runs("job"), 60)
				require.Empty(t, logged.String())
			})
		})
	}
}

func TestJobThatIsDueEverySecondRunsOncePerSecond(t *testing.T) {
	for _, cron := range []string{everySecond, "@every 1.9s", "@every 500ms", "@every 0", "@every -5m"} {
		onRedis(t, func(t *testing.T, w *world) {
			for i := range time.Duration(3) {
				w.add(w.process(lateBy(i*100*time.Millisecond)), gocron.CronJob(cron, true), "job", 0)
			}
			w.sleepUntil(10500 * time.Millisecond)
			require.Len(t, w.runs("job"), 10, cron)
		})
	}
}

// The processes start three hours apart.
func TestLastIntervalRunsOnce(t *testing.T) {
	const day = 24 * time.Hour
	for name, def := range map[string]gocron.JobDefinition{
		"DurationJob":       gocron.DurationJob(day),
		"DurationRandomJob": gocron.DurationRandomJob(day, day+time.Minute),
		"@every":            gocron.CronJob("@every 24h", false),
	} {
		t.Run(name, func(t *testing.T) {
			onRedis(t, func(t *testing.T, w *world) {
				for range 3 {
					w.add(w.process(), def, "job", 0, gocron.WithStopAt(gocron.WithStopDateTime(w.began.Add(3*day))))
					time.Sleep(3 * time.Hour)
				}
				w.sleepUntil(4 * day)
				require.Len(t, w.runs("job"), 2)
			})
		})
	}
}

func TestRandomIntervalJobRunsAtMostOncePerShortestInterval(t *testing.T) {
	onEachStore(t, func(t *testing.T, w *world) {
		logged := captureLog(t)
		staggered(w, gocron.DurationRandomJob(time.Minute, 2*time.Minute))
		w.sleepUntil(time.Hour)
		runs := w.runs("job")
		for i := 1; i < len(runs); i++ {
			require.NotEqual(t, runs[i-1]/time.Minute, runs[i]/time.Minute, runs)
			require.LessOrEqual(t, runs[i]-runs[i-1], 3*time.Minute, runs)
		}
		require.GreaterOrEqual(t, len(runs), 29)
		require.Empty(t, logged.String())
	})
}

// The second process is due at the end of each hour, and reaches that run just before its next.
func TestLateProcessRepeatsNoInterval(t *testing.T) {
	onEachStore(t, func(t *testing.T, w *world) {
		w.add(w.process(), gocron.DurationJob(time.Hour), "job", 0)
		w.sleepUntil(59 * time.Minute)
		w.add(w.process(lateBy(59*time.Minute)), gocron.DurationJob(time.Hour), "job", 0)
		w.sleepUntil(10*time.Hour + 30*time.Minute)
		require.Len(t, w.runs("job"), 10)
	})
}

func TestShortIntervalJobRunsOncePerInterval(t *testing.T) {
	const ms = time.Millisecond
	for _, c := range []struct{ every, hold, phase time.Duration }{
		{250 * ms, 0, 0}, {250 * ms, 0, 70 * ms}, {250 * ms, 200 * ms, 0}, {250 * ms, 200 * ms, 70 * ms},
		{999 * ms, 800 * ms, 0}, {1000 * ms, 0, 300 * ms}, {1000 * ms, 100 * ms, 300 * ms}, {1001 * ms, 0, 300 * ms},
	} {
		for _, processes := range []int{1, 3} {
			t.Run(fmt.Sprint(c, processes), func(t *testing.T) {
				onRedis(t, func(t *testing.T, w *world) {
					logged := captureLog(t)
					w.began = w.began.Add(time.Minute).Truncate(c.every)
					for i := range time.Duration(processes) {
						first := gocron.WithStartAt(gocron.WithStartDateTime(w.began.Add(i * c.phase)))
						w.add(w.process().With(lock.WithMinHold(c.hold)), gocron.DurationJob(c.every), "job", ms, first)
					}
					w.sleepUntil(100*c.every - 10*ms)
					require.Len(t, w.runs("job"), 100)
					require.Empty(t, logged.String())
				})
			})
		}
	}
}

func TestEveryStartRunsJobThatStartsImmediately(t *testing.T) {
	onEachStore(t, func(t *testing.T, w *world) {
		for range 3 {
			s := w.process()
			w.add(s, gocron.DurationJob(time.Hour), "job", 0, atOnce)
			time.Sleep(5 * time.Minute)
			require.NoError(t, s.StopJobs())
			s.Start()
			time.Sleep(5 * time.Minute)
			require.NoError(t, s.Shutdown())
		}
		require.Equal(t, seconds(0, 300, 600, 900, 1200, 1500), w.runs("job"))
	})
}

// The job has had its run of this hour. Either the scheduler or the job is over half an interval old at each start.
func TestAddedUpdatedOrRestartedJobStartsImmediately(t *testing.T) {
	onRedis(t, func(t *testing.T, w *world) {
		s, def := w.process(), gocron.DurationJob(time.Hour)
		w.add(w.process(), def, "job", 0)
		w.sleepUntil(70 * time.Minute)
		job := w.add(s, def, "job", 0, atOnce)
		w.sleepUntil(80 * time.Minute)
		_, err := s.Update(job.ID(), def, w.task("job", 0), gocron.WithName("job"), atOnce)
		require.NoError(t, err)
		w.sleepUntil(115 * time.Minute)
		require.NoError(t, s.StopJobs())
		s.Start()
		w.sleepUntil(119 * time.Minute)
		require.Equal(t, seconds(60*60, 70*60, 80*60, 115*60), w.runs("job"))
	})
}

// Another process has run the job at 60. The first run of the second is due at 110.
func TestOnlyRunSoonAfterStartIgnoresInterval(t *testing.T) {
	for start, want := range map[time.Duration][]time.Duration{
		80 * time.Second: seconds(60), 81 * time.Second: seconds(60, 110),
	} {
		onRedis(t, func(t *testing.T, w *world) {
			w.add(w.process(), gocron.DurationJob(time.Minute), "job", 0)
			w.sleepUntil(start)
			first := gocron.WithStartAt(gocron.WithStartDateTime(w.began.Add(110 * time.Second)))
			w.add(w.process(), gocron.DurationJob(time.Minute), "job", 0, first)
			w.sleepUntil(115 * time.Second)
			require.Equal(t, want, w.runs("job"))
		})
	}
}

// Each process has jobs of its own, with one name.
func TestIntervalJobsThatShareNameAllRun(t *testing.T) {
	onEachStore(t, func(t *testing.T, w *world) {
		captureLog(t)
		for _, process := range []string{"a", "b"} {
			s := w.process()
			w.add(s, gocron.DurationJob(time.Minute), process+"1", 0, gocron.WithName("job"))
			w.add(s, gocron.DurationJob(40*time.Second), process+"2", 0, gocron.WithName("job"))
			time.Sleep(17 * time.Second)
		}
		w.sleepUntil(10*time.Minute + 30*time.Second)
		require.Len(t, w.runs("a1"), 10)
		require.Len(t, w.runs("a2"), 15)
		require.Len(t, w.runs("b1"), 10)
		require.Len(t, w.runs("b2"), 14, "all but the first, which is not known to share its name")
	})
}

func TestIntervalIsSharedAgainOnceNameIsNot(t *testing.T) {
	onRedis(t, func(t *testing.T, w *world) {
		captureLog(t)
		s := w.process()
		w.add(s, gocron.DurationJob(time.Minute), "job", 0)
		other := w.add(s, w.at(70*time.Second), "other", 0, gocron.WithName("job"))
		w.sleepUntil(17 * time.Second)
		w.add(w.process(), gocron.DurationJob(time.Minute), "job", 0)
		w.sleepUntil(150 * time.Second)
		require.NoError(t, s.RemoveJob(other.ID()))
		w.sleepUntil(290 * time.Second)
		require.Equal(t, seconds(60, 120, 137, 180, 240), w.runs("job"))
	})
}

// These are keys that a release has stored. Never change them, or derive them from the code.
func TestStoredFormatOfInterval(t *testing.T) {
	const mark = "lock:job@due:946684860000+60000{lock:job}"
	for _, stored := range []bool{false, true} {
		onRedis(t, func(t *testing.T, w *world) {
			mini := w.servers[0].mini
			if stored {
				require.NoError(t, mini.Set(mark, "6f0b1c52-7d1e-8a43-9c55-0e2f4b7a9d10:kept"))
			}
			w.sleepUntil(17 * time.Second)
			w.add(w.process(), gocron.DurationJob(time.Minute), "job", 0)
			w.sleepUntil(80 * time.Second)
			if require.Equal(t, stored, len(w.runs("job")) == 0); !stored {
				require.ElementsMatch(t, []string{mark, "lock:job@due:946684877{lock:job}"}, mini.Keys())
			}
		})
	}
}
