package redistest

import (
	"context"
	"slices"

	"github.com/redis/go-redis/v9"
)

// command sends a command on a new connection. It never retries, because some
// commands, such as CLUSTER ADDSLOTS, fail the second time.
func (s *Server) command(ctx context.Context, args ...any) *redis.Cmd {
	client := redis.NewClient(&redis.Options{
		Addr: s.addr, MaxRetries: -1, ReadTimeout: waitLimit, ContextTimeoutEnabled: true,
	})
	defer client.Close()
	return client.Do(ctx, args...)
}

func (s *Server) do(ctx context.Context, args ...any) error {
	return s.command(ctx, args...).Err()
}

func (s *Server) text(ctx context.Context, args ...any) (string, error) {
	return s.command(ctx, args...).Text()
}

// arg returns the value of an argument that the server was started with.
func (s *Server) arg(name string) string {
	return s.argv[slices.Index(s.argv, name)+1]
}
