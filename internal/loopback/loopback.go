// Package loopback tells whether a client's servers are on this machine, by the addresses
// that its user gave. It does no I/O, so a host name other than localhost never counts.
package loopback

import (
	"net"
	"net/netip"
	"slices"
	"strings"

	"github.com/redis/go-redis/v9"

	"github.com/lock/lock/internal/weakmap"
)

// sentinels holds the addresses that were passed to [SetSentinels].
var sentinels weakmap.Attached[redis.Client, []string]

// SetSentinels gives [Only] the SentinelAddrs of a client, which go-redis does not reveal.
// Call it before the client is used.
func SetSentinels(rdb *redis.Client, addrs []string) {
	sentinels.Get(rdb, func() []string { return slices.Clone(addrs) })
}

// Only reports whether every address of rdb is a loopback address or a Unix socket. It
// returns false if it cannot see them, as behind some wrappers and under Sentinel.
func Only(rdb redis.UniversalClient) bool {
	var addrs []string
	switch c := rdb.(type) {
	case interface{ Options() *redis.Options }:
		o := c.Options()
		if o.Network == "unix" {
			return true
		}
		addrs = []string{o.Addr}
		if plain, ok := rdb.(*redis.Client); ok && o.Addr == "FailoverClient" { // a Sentinel client
			addrs = sentinels.Get(plain, func() []string { return nil })
		}
	case interface{ Options() *redis.ClusterOptions }:
		if o := c.Options(); o.ClusterSlots == nil { // that function supplies its own addresses
			addrs = o.Addrs
		}
	}
	return len(addrs) > 0 && !slices.ContainsFunc(addrs, isRemote)
}

// isRemote reports whether addr may be on another machine. For an empty or unspecified
// host, package net dials the loopback address.
func isRemote(addr string) bool {
	host, _, err := net.SplitHostPort(addr)
	if err != nil {
		return true
	}
	ip, _ := netip.ParseAddr(host)
	return !(host == "" || strings.EqualFold(host, "localhost") || ip.IsLoopback() || ip.IsUnspecified())
}
