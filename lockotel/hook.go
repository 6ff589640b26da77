package lockotel

import (
	"context"

	"github.com/redis/go-redis/v9"
	"go.opentelemetry.io/otel/trace"

	"github.com/lock/lock"
)

// Hook returns a Redis client hook that wraps the library's background commands
// in a span named after their purpose, such as "lock renewal". Add it before
// redisotel's hook, which would otherwise trace each as a bare EVALSHA.
func (t *Telemetry) Hook() redis.Hook { return hook{t.tracer} }

type hook struct{ tracer trace.Tracer }

// begin starts a span for a background command, and returns a function to end it.
func (h hook) begin(ctx context.Context) (context.Context, func()) {
	purpose := lock.Purpose(ctx)
	if purpose == "" {
		return ctx, func() {}
	}
	ctx, span := h.tracer.Start(ctx, "lock "+purpose)
	return ctx, func() { span.End() }
}

// DialHook changes nothing.
func (hook) DialHook(next redis.DialHook) redis.DialHook { return next }

// ProcessHook puts a span around a command.
func (h hook) ProcessHook(next redis.ProcessHook) redis.ProcessHook {
	return func(ctx context.Context, cmd redis.Cmder) error {
		ctx, end := h.begin(ctx)
		defer end()
		return next(ctx, cmd)
	}
}

// ProcessPipelineHook puts a span around a pipeline.
func (h hook) ProcessPipelineHook(next redis.ProcessPipelineHook) redis.ProcessPipelineHook {
	return func(ctx context.Context, cmds []redis.Cmder) error {
		ctx, end := h.begin(ctx)
		defer end()
		return next(ctx, cmds)
	}
}
