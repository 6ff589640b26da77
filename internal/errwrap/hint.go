package errwrap

import (
	"errors"
	"fmt"
)

// WithHint adds the likely cause of err to its text. The result matches both errors.
func WithHint(err, hint error) error { return &hintedError{err, hint} }

// KeepHint returns err, which replaces old, with the text of any hint that old has.
func KeepHint(err, old error) error {
	if h, ok := errors.AsType[*hintedError](old); ok {
		return fmt.Errorf("%w (%v)", err, h.hint)
	}
	return err
}

type hintedError struct{ err, hint error }

func (e *hintedError) Error() string   { return e.err.Error() + " (" + e.hint.Error() + ")" }
func (e *hintedError) Unwrap() []error { return []error{e.err, e.hint} }
