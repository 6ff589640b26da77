package main

import (
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
)

func TestBurstFailsOnlyOnFailedCallOrCollapse(t *testing.T) {
	raw := burstResult{Took: 10 * time.Second, Failed: 7}
	assert.True(t, acceptableBurst(overloaded, burstResult{Took: 15 * time.Second}, raw))
	assert.False(t, acceptableBurst(overloaded, burstResult{Took: 15*time.Second + time.Millisecond}, raw))
	assert.True(t, acceptableBurst(overloaded-1, burstResult{Took: time.Minute}, raw))
	assert.False(t, acceptableBurst(1, burstResult{Took: time.Second, Failed: 1}, raw))
}
