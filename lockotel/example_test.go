package lockotel_test

import (
	"context"
	"fmt"
	"log"

	"github.com/alicebob/miniredis/v2"
	"github.com/redis/go-redis/v9"
	sdktrace "go.opentelemetry.io/otel/sdk/trace"
	"go.opentelemetry.io/otel/sdk/trace/tracetest"

	"github.com/lock/lock"
	"github.com/lock/lock/lockotel"
)

func Example() {
	// A real program has a Redis server and a tracer provider of its own.
	server, err := miniredis.Run()
	if err != nil {
		log.Fatal(err)
	}
	defer server.Close()
	rdb := redis.NewClient(&redis.Options{Addr: server.Addr()})
	defer rdb.Close()
	spans := tracetest.NewSpanRecorder()
	provider := sdktrace.NewTracerProvider(sdktrace.WithSpanProcessor(spans))

	telemetry, err := lockotel.New(lockotel.WithTracerProvider(provider))
	if err != nil {
		log.Fatal(err)
	}
	rdb.AddHook(telemetry.Hook()) // optional: adds spans for renewals
	locker := lock.New(rdb, lock.WithObserver(telemetry.Observe))

	ctx, request := provider.Tracer("shop").Start(context.Background(), "request")
	if err := locker.Do(ctx, "account:42", func(context.Context) error { return nil }); err != nil {
		log.Fatal(err)
	}
	if err := locker.Wait(ctx); err != nil { // the observer runs in the background
		log.Fatal(err)
	}
	request.End()

	for _, span := range spans.Ended() {
		fmt.Println(span.Name())
	}
	// Output:
	// lock wait
	// lock hold
	// request
}
