//go:build !release_9b5a38d && !release_aeeb604

package compat

import "github.com/lock/lock"

func init() {
	withGracePeriod = lock.WithGracePeriod
	sentinels["ErrGracePeriod"] = lock.ErrGracePeriod
}
