package lockotel

import (
	"context"

	"github.com/redis/go-redis/v9"
	"go.opentelemetry.io/otel/trace"

	"github.com/lock/lock"
)

// Hook returns a go-redis hook that wraps each of the library's background
// commands in a span. The span is named after the command's [lock.Purpose], as
// in "lock renewal". Pass the hook to the client's AddHook method before you
// add the hook of redisotel. The spans of redisotel, which show only a command
// such as EVALSHA, then become children of these spans.
//
// A waiter's periodic checks get no span. To drop those of redisotel too, wrap your
// sampler, including any ParentBased, in one that drops a span if lock.Purpose of the
// ParentContext in its SamplingParameters is "check".
func (t *Telemetry) Hook() redis.Hook { return hook{t.tracer} }

type hook struct{ tracer trace.Tracer }

// begin starts a span for a background command, and returns a function to end it.
func (h hook) begin(ctx context.Context) (context.Context, func()) {
	purpose := lock.Purpose(ctx)
	if purpose == "" || purpose == "check" { // a process that waits to lead would start two traces a second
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
