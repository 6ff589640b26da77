package transport

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/lock/lock/internal/sched"
)

// WithReplicas returns a Client that sends every command in a pipeline, and
// ends each pipeline with a WAIT for n replicas. [Message.Replicated] has the
// result.
//
// WAIT covers only the writes of its own connection, which a cluster client
// cannot promise. In a cluster the pipeline therefore goes straight to the
// primary of its first key. It bypasses the cluster client's hooks and follows
// no redirects.
func (c *Client) WithReplicas(n int) *Client {
	waiting := *c
	waiting.replicas = n
	return &waiting
}

// CanWait reports whether WithReplicas works. It does not if a wrapper hides
// the type of the client.
func (c *Client) CanWait() bool {
	_, findsPrimaries := c.inner.(PrimaryFinder)
	return findsPrimaries || !c.IsCluster()
}

// IsPlain reports whether the client is neither a cluster client nor a wrapper.
func (c *Client) IsPlain() bool {
	_, plain := c.rdb.(*redis.Client)
	return plain
}

// waitLateness is how late an idle server may notice that WAIT has timed out.
// By default it checks every 100 ms.
const waitLateness = 120 * time.Millisecond

// sendAndWait is sendPipeline for a Client with replicas.
func (c *Client) sendAndWait(ctx context.Context, ms []*Message, limit time.Duration) result {
	target, server := c.withTimeout(limit), c.inner
	if c.IsCluster() {
		primary, err := c.inner.(PrimaryFinder).MasterForKey(ctx, ms[0].Key())
		if err != nil {
			return result{err: err}
		}
		target, server = primary, primary
	}

	// WAIT must time out before the client does, or the outcome is unknown. If the
	// client has less than about 150 ms, the server may notice WAIT's timeout too late
	// for that.
	patience := sched.Timeout
	if read := server.(singleClient).Options().ReadTimeout; read > 0 {
		patience = min(patience, read)
	}
	if deadline, ok := ctx.Deadline(); ok {
		patience = min(patience, time.Until(deadline))
	}
	timeout := max(min(patience/2, patience-waitLateness), patience/4)
	timeoutMS := max(timeout.Milliseconds(), 1) // 0 would block forever
	wait := &replicaWait{c.replicas, redis.NewIntCmd(ctx, "wait", c.replicas, timeoutMS)}

	for _, m := range ms {
		m.wait = wait
	}
	return exec(ctx, target.Pipeline(), ms, wait.cmd)
}

// replicaWait is the WAIT at the end of a pipeline.
type replicaWait struct {
	replicas int
	cmd      *redis.IntCmd
}

// Replicated returns nil if enough replicas have acknowledged what m wrote. If
// the server refuses WAIT, the error's class is Permanent. Call it only after a
// reply.
func (m *Message) Replicated() error {
	if m.wait == nil {
		return errors.New("no WAIT was sent")
	}
	got, err := m.wait.cmd.Result()
	switch {
	case err != nil:
		return &Failure{Class: classifyWait(err), err: fmt.Errorf("WAIT: %v", err)}
	case got < int64(m.wait.replicas):
		return TooFewReplicasError{int(got), m.wait.replicas}
	}
	return nil
}

// TooFewReplicasError is a reply to WAIT that counts too few replicas.
type TooFewReplicasError struct{ got, want int }

// Error returns both numbers.
func (e TooFewReplicasError) Error() string { return fmt.Sprintf("got %d of %d", e.got, e.want) }

// classifyWait returns the class of WAIT's error. Hosted services and proxies
// word their refusals freely, so a reply counts as one unless it is known to be
// temporary.
func classifyWait(err error) Class {
	text := replyText(err)
	class, _ := classifyReply(text)
	demoted := redis.HasErrorPrefix(err, "UNBLOCKED") ||
		redis.HasErrorPrefix(err, "WAIT cannot be used with replica")
	if text == "" || class == Retryable || demoted {
		return Retryable
	}
	return Permanent
}
