package transport

import (
	"context"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/lock/lock/internal/sched"
	"github.com/lock/lock/internal/script"
)

// scriptCall holds a script command and its arguments in one allocation.
type scriptCall struct {
	Message
	cmd  redis.Cmd
	args [12]any
}

// Run runs s with EVALSHA, falls back to EVAL, and uses a [Resender]. After
// unanswered attempts it starts with EVAL to save a round trip, unless many
// callers are retrying. fill appends the key count, keys and arguments; it is
// called for each send, because hooks may change them. Run returns the reply and
// [Message.Sent], or the error of Process.
func (b *Batcher) Run(
	ctx context.Context, s *script.Script, unanswered int, limit time.Duration,
	fill func(m *Message, args []any) []any,
) (reply any, sent time.Time, err error) {
	var resender Resender
	byText := false
	if unanswered > 0 {
		defer b.retrying.Add(-1)
		byText = b.retrying.Add(1) <= maxParallel
	}
	for again := false; ; again = true {
		m := new(scriptCall)
		m.cmd = *redis.NewCmd(ctx, fill(&m.Message, s.AppendCommand(m.args[:0], byText))...)
		m.Cmder, m.Route = &m.cmd, CommandRoutes.After(unanswered)
		if again {
			// A resend goes to the front of the queue. At the back, every queued
			// command would first meet the same refusal, such as NOSCRIPT.
			m.Priority = sched.Urgent
		}
		err = b.Process(ctx, &m.Message, limit)
		if !byText && HasCode(err, "NOSCRIPT") {
			byText = true
			continue
		}
		if resender.Again(ctx, b.Client, err, limit) {
			continue
		}
		if err != nil && err != ErrNil {
			return nil, time.Time{}, err // a worker may still be writing to m.cmd
		}
		return m.cmd.Val(), m.Sent(), nil
	}
}
