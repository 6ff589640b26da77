//go:build unix

package run

import (
	"testing"

	"github.com/stretchr/testify/require"
)

func TestMessageAboutBackgroundWorkIsShort(t *testing.T) {
	require.Equal(t, "a, b, c", listProcesses([]string{"a", "b", "c"}))
	require.Equal(t, "a, b, c and 1 other", listProcesses([]string{"a", "b", "c", "d"}))
}
