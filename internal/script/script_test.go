package script_test

import (
	"testing"
	"testing/fstest"

	"github.com/stretchr/testify/require"

	"github.com/lock/lock/internal/script"
)

var files = fstest.MapFS{
	"lua/main.lua":  {Data: []byte("-- Doc\n--@include lib/a.lua\r\n--@include lib/b.lua\nf(a)\n")},
	"lua/lib/a.lua": {Data: []byte("--@include ../lib/b.lua\n\nlocal a = -- why\n  b\n")},
	"lua/lib/b.lua": {Data: []byte("local b = 'x  y'\n")},
}

const prelude = "pcall(redis.replicate_commands);"

func text(s *script.Script) string { return s.AppendCommand(nil, true)[1].(string) }

func TestLoadIncludesOnceAndKeepsLineNumbers(t *testing.T) {
	require.Equal(t, prelude+"\nlocal b = 'x  y' local a = b\n\nf(a)", text(script.Load("main", files)))
}

func TestLoadPrefersEarlierSource(t *testing.T) {
	first := fstest.MapFS{"lua/lib/b.lua": {Data: []byte("local b = 2\n")}}
	require.Equal(t, prelude+"\nlocal b = 2 local a = b\n\nf(a)", text(script.Load("main", first, files)))
}

func TestLoadPanicsOnMissingFile(t *testing.T) {
	require.PanicsWithValue(t, "lock: missing script lua/missing.lua", func() { script.Load("missing", files) })
}

func TestNameOfKnowsTextAndHash(t *testing.T) {
	s := script.Load("main", files)
	require.Equal(t, "main", script.NameOf(text(s)))
	require.Equal(t, "main", script.NameOf(s.AppendCommand(nil, false)[1].(string)))
	require.Empty(t, script.NameOf("return 1"))
}
