// Package errwrap controls what errors.Is and errors.As find in an error.
//
// A hook, a dialer or a context's cause can supply any error, even one that
// this module returned for another lock. Such an external error must not pass
// for the state of this lock. [Wrap] and [Context] keep its text, but stop it
// from matching a [Sentinel] or a [Mark]. [Hide] masks chosen errors.
package errwrap

import (
	"context"
	"errors"
	"fmt"
	"slices"
)

// sentinel is an error that only this module may report.
type sentinel struct {
	text  string
	wider error // a more general error that also matches, or nil
}

func (s *sentinel) Error() string { return s.text }

func (s *sentinel) Unwrap() error { return s.wider }

// Sentinel returns a new error that wrapped external errors never match.
func Sentinel(text string) error { return &sentinel{text: text} }

// Narrower returns a Sentinel that also matches the more general error wider.
func Narrower(text string, wider error) error { return &sentinel{text, wider} }

// Mark is implemented by types that errors.As must not find in an external
// error.
type Mark interface{ HideIfExternal() }

// Wrap marks err as external. The result has the same text and matches the same
// errors, except for Sentinels and Marks. Wrap(nil) is nil.
func Wrap(err error) error {
	if err == nil {
		return nil
	}
	return &externalError{err}
}

type externalError struct{ err error }

// Error returns the text of the external error.
func (e *externalError) Error() string { return e.err.Error() }

// Is matches the external error, unless target is a Sentinel.
func (e *externalError) Is(target error) bool {
	_, reserved := target.(*sentinel)
	return !reserved && errors.Is(e.err, target)
}

// As searches the external error, unless target is a Mark.
func (e *externalError) As(target any) bool {
	_, reserved := target.(Mark)
	return !reserved && errors.As(e.err, target)
}

// Context returns ctx.Err() with the context's cause added to the text. The
// result also matches the cause, except for Sentinels: the loss of another lock
// implies nothing about this one.
func Context(ctx context.Context) error {
	err, cause := ctx.Err(), context.Cause(ctx)
	if err == nil || cause.Error() == err.Error() {
		return err
	}
	return &contextError{err, externalError{cause}}
}

type contextError struct {
	err   error
	cause externalError
}

// Error returns the context's error and the cause.
func (e *contextError) Error() string { return e.err.Error() + ": " + e.cause.Error() }

// Unwrap returns the context's error.
func (e *contextError) Unwrap() error { return e.err }

// Is reports whether the cause matches target.
func (e *contextError) Is(target error) bool { return e.cause.Is(target) }

// Background hides context errors in err. Background work uses the library's
// own contexts, whose errors a caller could mistake for those of its context.
func Background(err error) error { return Hide(err, context.Canceled, context.DeadlineExceeded) }

// Hide returns err with its text and all that it matches, except for targets.
// An error that matches none of them is returned as it is.
func Hide(err error, targets ...error) error {
	for _, target := range targets {
		if errors.Is(err, target) {
			return &hiddenError{err, targets}
		}
	}
	return err
}

type hiddenError struct {
	err     error
	targets []error
}

// Error returns the text.
func (h *hiddenError) Error() string { return h.err.Error() }

// Is matches the wrapped error, unless target is hidden.
func (h *hiddenError) Is(target error) bool {
	return !slices.Contains(h.targets, target) && errors.Is(h.err, target)
}

// As searches the wrapped error.
func (h *hiddenError) As(target any) bool { return errors.As(h.err, target) }

// WithContext adds ctx's error to err, if ctx has ended and err does not
// already match that error.
func WithContext(ctx context.Context, err error) error {
	if ctx.Err() == nil || errors.Is(err, ctx.Err()) {
		return err
	}
	return fmt.Errorf("%w: %w", err, Context(ctx))
}

// InPlaceOfOwn is WithContext for work that ran under a context of the library's own,
// because ctx had ended. It hides that context's error, unless ctx has the same.
func InPlaceOfOwn(ctx context.Context, err error) error {
	own := slices.DeleteFunc([]error{context.Canceled, context.DeadlineExceeded},
		func(e error) bool { return e == context.Cause(ctx) })
	return WithContext(ctx, Hide(err, own...))
}

// UnansweredError is an error that decides the result of driver.Unanswered.
type UnansweredError interface {
	error
	Unanswered() bool
}

// CommandError is the error of a command that was passed to a Redis client.
type CommandError interface {
	error
	HookPanic() any // the value of a hook's panic, or nil
	Executed() bool // a reply has arrived since, so the command cannot run any later
	Blocked() bool  // see the function Blocked
}

// Blocked reports whether a command was not sent because of dead connections: its
// own broke in the handshake or refused the write, or the commands ahead of it in
// a queue got no reply. A caller that resends an unanswered command should resend
// this one too.
func Blocked(err error) bool {
	e, found := errors.AsType[CommandError](err)
	return found && e.Blocked()
}

// Panic returns an error that carries a recovered panic to another goroutine.
func Panic(value any) error { return &panicError{value} }

type panicError struct{ value any }

var _ CommandError = (*panicError)(nil)

func (e *panicError) Error() string  { return fmt.Sprint("panic: ", e.value) }
func (e *panicError) HookPanic() any { return e.value }
func (*panicError) Executed() bool   { return false }
func (*panicError) Blocked() bool    { return false }

// Panicked returns the panic value if err resulted from a panic in a hook.
func Panicked(err error) (value any, ok bool) {
	if e, found := errors.AsType[CommandError](err); found {
		value = e.HookPanic()
	}
	return value, value != nil
}
