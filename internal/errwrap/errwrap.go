// Package foreign keeps errors from outside from speaking for a lock. A hook, a dialer or the cause of a context may
// hold any error, also one that this module has returned for another lock. Such an error keeps its text, but it never
// matches what only this module may say.
package errwrap

import (
	"context"
	"errors"
	"fmt"
	"slices"
)

// sentinel is an error that only this module may say.
type sentinel struct {
	text  string
	wider error // matches too; nil: nothing does
}

func (s *sentinel) Error() string { return s.text }

func (s *sentinel) Unwrap() error { return s.wider }

// Sentinel returns an error that nothing from outside matches.
func Sentinel(text string) error { return &sentinel{text: text} }

// Narrower returns a Sentinel that matches a wider one too.
func Narrower(text string, wider error) error { return &sentinel{text, wider} }

// Mark is what a type has that errors.As does not find in an error from outside.
type Mark interface{ OnlyOurs() }

// Wrap returns err with its text and with all that it matches, but for Sentinels and Marks. A nil err stays nil.
func Wrap(err error) error {
	if err == nil {
		return nil
	}
	return &outside{err}
}

type outside struct{ err error }

// Error returns the text of the error from outside.
func (o *outside) Error() string { return o.err.Error() }

// Is tells whether the error from outside matches, unless only this module may say target.
func (o *outside) Is(target error) bool {
	_, ours := target.(*sentinel)
	return !ours && errors.Is(o.err, target)
}

// As finds what fits in the error from outside, unless it is a Mark.
func (o *outside) As(target any) bool {
	_, ours := target.(Mark)
	return !ours && errors.As(o.err, target)
}

// Context returns ctx.Err(), with the cause of the end in the text. The cause matches too, unless only this module may
// say it: another lock's loss says nothing of the lock at hand.
func Context(ctx context.Context) error {
	err, cause := ctx.Err(), context.Cause(ctx)
	if err == nil || cause.Error() == err.Error() {
		return err
	}
	return &ended{err, outside{cause}}
}

type ended struct {
	err   error
	cause outside
}

// Error returns the context's error and the cause.
func (e *ended) Error() string { return e.err.Error() + ": " + e.cause.Error() }

// Unwrap returns the context's error.
func (e *ended) Unwrap() error { return e.err }

// Is tells whether the cause matches.
func (e *ended) Is(target error) bool { return e.cause.Is(target) }

// Background returns err, which does not match the end of a context any more: what the library does in the background
// has contexts of its own, of which nobody else knows.
func Background(err error) error { return Hide(err, context.Canceled, context.DeadlineExceeded) }

// Hide returns err with its text and all that it matches, except for targets. An
// error that matches none of them is returned as it is.
func Hide(err error, targets ...error) error {
	for _, target := range targets {
		if errors.Is(err, target) {
			return &hidden{err, targets}
		}
	}
	return err
}

type hidden struct {
	err     error
	targets []error
}

// Error returns the text.
func (h *hidden) Error() string { return h.err.Error() }

// Is tells whether the error matches, unless target is hidden.
func (h *hidden) Is(target error) bool {
	return !slices.Contains(h.targets, target) && errors.Is(h.err, target)
}

// As finds what fits in the error.
func (h *hidden) As(target any) bool { return errors.As(h.err, target) }

// WithContext adds ctx's error to err, if ctx has ended and err does not say so.
func WithContext(ctx context.Context, err error) error {
	if ctx.Err() == nil || errors.Is(err, ctx.Err()) {
		return err
	}
	return fmt.Errorf("%w: %w", err, Context(ctx))
}
