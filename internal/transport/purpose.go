// Package purpose has the contexts of commands that are sent for no caller. They say what the commands are for: else a trace has
// commands of which nobody knows whence they come.
package transport

import "context"

type purposeKey struct{}

// The contexts. They never end.
var (
	RenewalContext      = withPurpose("renewal")      // of leases
	CleanupContext      = withPurpose("clean-up")     // of what commands may have left, or may leave yet
	SubscriptionContext = withPurpose("subscription") // to releases
	batchContext        = withPurpose("batch")        // of commands of several callers
)

func withPurpose(what string) context.Context {
	return context.WithValue(context.Background(), purposeKey{}, what)
}

// PurposeOf returns what a command is for; empty if it is sent for a caller.
func PurposeOf(ctx context.Context) string {
	what, _ := ctx.Value(purposeKey{}).(string)
	return what
}
