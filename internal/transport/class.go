package transport

import (
	"context"
	"errors"
	"net"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"sync"

	"github.com/redis/go-redis/v9"

	"github.com/lock/lock/internal/errwrap"
)

// Class says what the end of a command tells about its effect.
type Class int

const (
	// Done: the server executed the command and answered.
	Done Class = iota
	// NotDone: the command had no effect; a later try may succeed.
	Retryable
	// Never: the command had no effect, and waiting will not change that.
	Permanent
	// Unknown: the command may have been executed, now or later.
	Unknown
)

// Failure is how a command has ended that the server did not answer, or that it refused. Its class was decided from what
// the client said and from whether the command was sent, never from the cause of a context.
type Failure struct {
	Class    Class
	Panicked any // what a hook has panicked with, or nil

	err   error
	reply string // of the server; empty if it has not refused
}

// Error returns what the client said, or why the caller has left.
func (f *Failure) Error() string { return f.err.Error() }

// Unwrap returns the same. It never matches what only this module may say.
func (f *Failure) Unwrap() error { return errwrap.Wrap(f.err) }

// ClassOf tells the class of what Process and Pipeline return.
func ClassOf(err error) Class {
	if err == nil || err == redis.Nil {
		return Done
	}
	if f := failureOf(err); f != nil {
		return f.Class
	}
	return Unknown
}

// failureOf returns the Failure in err, or nil.
func failureOf(err error) *Failure {
	if err == nil {
		return nil
	}
	var f *Failure // of which only an error makes an allocation
	errors.As(err, &f)
	return f
}

// HasCode tells whether err is a refusal that Redis itself has written, with the given code, such as WRONGTYPE.
func HasCode(err error, code string) bool {
	f := failureOf(err)
	return f != nil && hasCode(f.reply, []string{code})
}

// forOneKey are the first words of replies that may refuse a command for one of its keys only, or for a command within a script.
var forOneKey = []string{"NOPERM", "The", "ACL", "TRYAGAIN", "CROSSSLOT", "WRONGTYPE", "unknown", "Unknown", "This"}

// AllowsFallback tells whether a script that was refused might run if it touched fewer keys, and needed fewer commands.
func AllowsFallback(err error) bool {
	f := failureOf(err)
	return f != nil && hasCode(f.reply, forOneKey)
}

// IsRefusal tells whether a part of a script's reply is an error with which Redis itself has refused a command of the script.
func IsRefusal(part any) bool {
	err, ok := part.(error)
	return ok && ofClient(err, true) < Unknown
}

// ReplyClass returns the class of an error reply on a subscriber's connection.
// Rejected credentials count as NotDone, as they say nothing about the command.
func ReplyClass(reply redis.Error) Class {
	class, code := ofReply(reply.Error())
	if slices.Contains(credentials, code) {
		return Retryable
	}
	return class
}

// classify is the rule for what a failed command means. The error is the client's own. sent tells whether the command
// may have left, whole whether the connection was its alone, so that a write that failed was not written to its end.
func classify(err error, sent, whole bool) Class {
	class := ofClient(err, whole)
	if sent || class == Permanent {
		return class
	}
	return Retryable
}

// ofClient is the class of an error of the client, if the command may have been sent.
func ofClient(err error, whole bool) Class {
	var op *net.OpError
	var reply redis.Error
	switch {
	case errors.As(err, &op) && (op.Op == "dial" || op.Op == "write" && whole):
		return Retryable
	case errors.Is(err, redis.ErrClosed):
		return Permanent
	case errors.Is(err, redis.ErrPoolTimeout), errors.Is(err, redis.ErrPoolExhausted):
		return Retryable
	case strings.Contains(err.Error(), "redis: can't marshal"):
		return Permanent // an argument that go-redis can't send
	case errors.As(err, &reply):
		class, _ := ofReply(reply.Error())
		return class
	default:
		return Unknown
	}
}

// refusals are the replies with which Redis (since 6) and Valkey refuse what this module and the handshake of a connection
// send. The command had no effect then: the scripts check and count before they set. Each text is a regular expression for
// how the reply begins, written out as far as it is constant, and beside it is the file (in src/) that it comes from.
//
// A proxy answers in words of its own, maybe after the server has run the command, and they may begin with ERR or with one of
// these codes too. So a reply that is not in this table says nothing of what was done.
var refusals = []struct {
	class Class
	text  string // without ERR
}{
	// The state of the server may pass.
	{Retryable, `READONLY You can't write against a read only replica`},                            // server.c
	{Retryable, `LOADING (Redis|Valkey) is loading the dataset in memory`},                         // server.c
	{Retryable, `MASTERDOWN Link with MASTER is down and replica-serve-stale-data is set to 'no'`}, // server.c
	{Retryable, `NOREPLICAS Not enough good replicas to write`},                                    // server.c
	{Retryable, `OOM command not allowed when used memory > 'maxmemory'`},                          // server.c
	{Retryable, `MISCONF (Redis|Valkey) is configured to save RDB snapshots, but it`},              // server.c
	{Retryable, `MISCONF Errors writing to the AOF file: `},                                        // server.c
	{Retryable, `BUSY (Redis|Valkey) is busy running a (script|module command)`},                   // server.c
	{Retryable, `NOSCRIPT No matching script`},                                                     // server.c
	{Retryable, `CLUSTERDOWN (The cluster is down|Hash slot not served)`},                          // cluster.c
	{Retryable, `TRYAGAIN Multiple keys request during rehashing of slot`},                         // cluster.c
	{Retryable, `TRYAGAIN Slot is being trimmed`},                                                  // cluster.c, Redis 8.4
	{Retryable, `(MOVED|ASK) \d+ \S*:\d+$`},                                                        // cluster.c: slot and address
	{Retryable, `max number of clients (\+ cluster connections )?reached`},                         // networking.c

	// Waiting does not change who the client is and what it may do.
	{Permanent, `NOAUTH Authentication required`},                                   // server.c
	{Permanent, `Protocol error: unauthenticated (multi)?bulk length`},              // networking.c: the same, of a long command
	{Permanent, `WRONGPASS invalid username-password pair`},                         // acl.c
	{Permanent, `AUTH <password> called without any password configured`},           // acl.c
	{Permanent, `DENIED (Redis is running|Running) in protected mode`},              // networking.c
	{Permanent, `NOPERM (this user|User \S+) has no permissions to `},               // server.c; acl.c since 7.2
	{Permanent, `NOPERM No permissions to access `},                                 // acl.c since 7.2
	{Permanent, `The user executing the script can't `},                             // scripting.c in 6, script.c in 7.0
	{Permanent, `ACL failure in script: `},                                          // script.c since 7.2
	{Permanent, `(DB index is out of range|SELECT is not allowed in cluster mode)`}, // db.c

	// Nor does it change the commands that the server knows, their arguments and what a key holds.
	{Permanent, `unknown command \S+, with args beginning with: `},                   // server.c
	{Permanent, `Unknown (Redis )?command called from (Lua )?script`},                // scripting.c in 6, script.c
	{Permanent, `This (Redis |Valkey )?command is not allowed from script`},          // scripting.c in 6, script.c
	{Permanent, `wrong number of arguments for '\S+' command`},                       // server.c
	{Permanent, `value is not an integer or out of range`},                           // object.c
	{Permanent, `increment or decrement would overflow`},                             // t_string.c
	{Permanent, `user_script:\d+: `},                                                 // Lua's own errors
	{Permanent, `WRONGTYPE Operation against a key holding the wrong kind of value`}, // server.c
	{Permanent, `CROSSSLOT Keys in request don't hash to the same slot`},             // cluster.c
	{Permanent, `TIME is required for `},                                             // our scripts
	{Permanent, `PLACES are \d+ now, and not \d+`},                                   // our semaphore/lua/acquire_prelude.lua
}

// inFront is what may stand in front of these texts. Redis 6 says of an error in a script that it is one, unless the script
// itself has returned it, and names the line, once or twice; later versions do that behind the error. In scripts Redis 6
// often leaves ERR out, and Valkey 9.1 wrote it before other codes too, until its issue 3663 was solved. miniredis, which
// tests run on, writes "compiling" for "running", and of the line only the number.
const inFront = `(ERR Error (running|compiling) script \([^)]*\): )?((@user_script)?: ?\d+: )*-?(ERR )*`

// patterns has the expressions of refusals, in their order, and the one of inFront. It is made when the first command is
// refused, as that takes half a millisecond.
var patterns = sync.OnceValues(func() (texts []*regexp.Regexp, front *regexp.Regexp) {
	for _, r := range refusals {
		texts = append(texts, regexp.MustCompile("^(?:"+r.text+")"))
	}
	return texts, regexp.MustCompile("^" + inFront)
})

// ofReply is the class of an error reply and, if it is one of the refusals, its first word: the code, if it has one.
func ofReply(text string) (class Class, code string) {
	texts, front := patterns()
	text = text[len(front.FindString(text)):]
	i := slices.IndexFunc(texts, func(r *regexp.Regexp) bool { return r.MatchString(text) })
	if i < 0 {
		return Unknown, ""
	}
	code, _, _ = strings.Cut(text, " ")
	return refusals[i].class, code
}

// Codes of replies with which a client is refused that has not shown who it is.
var credentials = []string{"NOAUTH", "Protocol", "WRONGPASS"}

// hasCode tells whether text is one of the refusals, with one of codes.
func hasCode(text string, codes []string) bool {
	_, code := ofReply(text)
	return slices.Contains(codes, code)
}

// replyText is the text of a server's refusal, or empty.
func replyText(err error) string {
	var reply redis.Error
	if errors.As(err, &reply) {
		return reply.Error()
	}
	return ""
}

// saysWhy tells whether err is, or may be, what the context has ended with: then it is no word of the client's.
func saysWhy(ctx context.Context, err error) bool {
	if ctx.Err() == nil || context.Cause(ctx) == ctx.Err() {
		return false
	}
	cause := context.Cause(ctx)
	if !reflect.TypeOf(cause).Comparable() { // errors.Is never finds these
		return cause.Error() != "" && strings.Contains(err.Error(), cause.Error())
	}
	return errors.Is(err, cause)
}

// Panicked returns what a hook has panicked with, if that is how a command has ended.
func Panicked(err error) (value any, ok bool) {
	if f := failureOf(err); f != nil && f.Panicked != nil {
		return f.Panicked, true
	}
	return nil, false
}
