//go:build race

package redistest

// Race reports whether the race detector is on, which changes allocation
// counts.
const Race = true
