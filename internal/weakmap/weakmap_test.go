package weakmap_test

import (
	"runtime"
	"testing"
	"time"
	"weak"

	"github.com/stretchr/testify/require"

	"github.com/lock/lock/internal/weakmap"
)

func TestAttachedValueLastsAsLongAsItsKey(t *testing.T) {
	type object [64]byte
	var attached weakmap.Attached[object, *object]
	key := new(object)
	value := weak.Make(attached.Get(key, func() *object { return new(object) }))
	runtime.GC()
	require.NotNil(t, value.Value())
	require.Same(t, value.Value(), attached.Get(key, nil))
	require.Eventually(t, func() bool { runtime.GC(); return value.Value() == nil }, time.Minute, time.Millisecond)
	runtime.KeepAlive(&attached)
}
