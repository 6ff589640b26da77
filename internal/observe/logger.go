package observe

import (
	"context"
	"log/slog"
)

// LoggerKey is the key under which a lock's context has its Locker's logger.
type LoggerKey struct{}

// LoggerOf returns the logger of the innermost lock that ctx belongs to. As in
// [Warn], nil means slog.Default().
func LoggerOf(ctx context.Context) *slog.Logger {
	logger, _ := ctx.Value(LoggerKey{}).(*slog.Logger)
	return logger
}
