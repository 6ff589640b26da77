package errwrap_test

import (
	"context"
	"errors"
	"fmt"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/lock/lock/internal/errwrap"
)

var errOurs = errwrap.Sentinel("ours")

type mark struct{ error }

func (mark) HideIfExternal() {}

func TestWrapHidesSentinelsAndMarks(t *testing.T) {
	theirs := errors.New("theirs")
	err := errwrap.Wrap(fmt.Errorf("%w, %w, %w", theirs, errOurs, mark{theirs}))
	require.ErrorIs(t, err, theirs)
	require.NotErrorIs(t, err, errOurs)
	var m mark
	require.False(t, errors.As(err, &m))
	require.Equal(t, "theirs, ours, theirs", err.Error())
	require.NoError(t, errwrap.Wrap(nil))
}

func TestContextIncludesCause(t *testing.T) {
	cancelled := func(cause error) error {
		ctx, cancel := context.WithCancelCause(t.Context())
		cancel(cause)
		return errwrap.Context(ctx)
	}
	require.NoError(t, errwrap.Context(t.Context()))
	require.Equal(t, context.Canceled, cancelled(nil))
	require.EqualError(t, cancelled(errors.New("context canceled")), "context canceled", "the text is not repeated")

	theirs := errors.New("theirs")
	err := cancelled(theirs)
	require.EqualError(t, err, "context canceled: theirs")
	require.ErrorIs(t, err, context.Canceled)
	require.ErrorIs(t, err, theirs)

	err = cancelled(fmt.Errorf("another lock: %w", mark{errOurs}))
	require.EqualError(t, err, "context canceled: another lock: ours")
	require.NotErrorIs(t, err, errOurs)
	var m mark
	require.False(t, errors.As(err, &m))
}

func TestBackgroundHidesContextErrors(t *testing.T) {
	theirs := errors.New("theirs")
	err := errwrap.Background(fmt.Errorf("%w: %w, %w", errOurs, theirs, context.DeadlineExceeded))
	require.ErrorIs(t, err, errOurs)
	require.ErrorIs(t, err, theirs)
	require.NotErrorIs(t, err, context.DeadlineExceeded)
	require.NotErrorIs(t, err, context.Canceled)
	require.EqualError(t, err, "ours: theirs, context deadline exceeded")
	err = errwrap.Background(mark{theirs})
	var m mark
	require.True(t, errors.As(err, &m))
}
