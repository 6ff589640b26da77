package redistest

import (
	"math/rand/v2"
	"net"
	"strconv"
)

// reservedPort is a TCP port that no other test server takes until it is
// closed, even in another process, and even while its own server is down.
//
// The reservation is a UDP socket with the same number. It does not hinder the
// server, which binds only TCP, and it ends with the test process.
type reservedPort struct{ net.PacketConn }

func (p reservedPort) number() string {
	return strconv.Itoa(p.LocalAddr().(*net.UDPAddr).Port)
}

// reserveAnyPort picks a port below those that the kernel gives to clients,
// because a connection could take one of those while the server is down. The
// cluster bus of Redis 6.2 uses the port that is 10000 higher, which must be below them too.
func reserveAnyPort() (p reservedPort, err error) {
	for range 100 {
		addr := net.JoinHostPort("127.0.0.1", strconv.Itoa(10000+rand.IntN(12000)))
		if p, err = reservePort(addr); err == nil {
			break
		}
	}
	return p, err
}

// reservePort fails if addr is reserved or has a listener.
func reservePort(addr string) (reservedPort, error) {
	udp, err := net.ListenPacket("udp", addr)
	if err != nil {
		return reservedPort{}, err
	}
	tcp, err := net.Listen("tcp", addr)
	if err != nil {
		_ = udp.Close()
		return reservedPort{}, err
	}
	return reservedPort{udp}, tcp.Close()
}
