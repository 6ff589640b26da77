package lockprom_test

import (
	"testing"
	"unsafe"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/stretchr/testify/require"

	"github.com/lock/lock"
	"github.com/lock/lock/lockprom"
)

// A group's series are created by several of its events, each with another string.
func TestLabelsOutliveReusedGroup(t *testing.T) {
	buffer := make([]byte, 1)
	m := lockprom.New(lockprom.WithGroup(func(name string) string { return name }))
	for _, kind := range []lock.EventKind{lock.Granted, lock.Released} {
		for _, name := range []string{"a", "b"} {
			m.Observe(lock.Event{Kind: kind, Name: unsafe.String(&buffer[0], copy(buffer, name)), From: lock.Free})
			clear(buffer)
		}
	}
	registry := prometheus.NewPedanticRegistry()
	registry.MustRegister(m)
	families, err := registry.Gather()
	require.NoError(t, err)
	groups := map[string][]string{}
	for _, family := range families {
		for _, series := range family.GetMetric() {
			for _, label := range series.GetLabel() {
				if label.GetName() == "group" {
					groups[family.GetName()] = append(groups[family.GetName()], label.GetValue())
				}
			}
		}
	}
	for _, name := range []string{"lock_held", "lock_hold_seconds", "lock_oldest_hold_seconds"} {
		require.ElementsMatch(t, []string{"_overflow", "a", "b"}, groups[name], name)
	}
}
