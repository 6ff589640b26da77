//go:build !release_9b5a38d && !release_aeeb604 && !release_ffd54d9 && !release_2b1aab1 && !release_d1903a6 && !release_b0aec6b

package compat

import "github.com/lock/lock"

func init() { withMajority = lock.WithMajority }
