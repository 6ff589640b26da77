package main

import (
	"bytes"
	"net"
	"net/url"
	"os"
	"time"

	"github.com/redis/go-redis/v9"
	"golang.org/x/sys/unix"
)

// delayed returns the URL of a proxy that adds roundTrip to the way to server and
// back. It delays each direction by half, so published messages are delayed too.
func (s *env) delayed(server string, roundTrip time.Duration) string {
	listener := must(net.Listen("tcp", "127.0.0.1:0"))
	s.Cleanup(func() { _ = listener.Close() })
	addr := must(redis.ParseURL(server)).Addr
	go func() {
		for {
			client, err := listener.Accept()
			if err != nil {
				return
			}
			upstream, err := net.Dial("tcp", addr)
			if err != nil {
				_ = client.Close()
				continue
			}
			go copyLate(upstream, client, roundTrip/2)
			go copyLate(client, upstream, roundTrip/2)
		}
	}()
	u := must(url.Parse(server))
	u.Host = listener.Addr().String()
	return u.String()
}

// copyLate writes what it reads from src to dst, d later. It closes dst when src ends.
func copyLate(dst, src net.Conn, d time.Duration) {
	type packet struct {
		data []byte
		due  time.Time
	}
	inFlight := make(chan packet, 1024)
	defer close(inFlight)
	go func() {
		defer dst.Close()
		clock := newAlarm()
		defer clock.Close()
		for p := range inFlight {
			clock.sleepUntil(p.due)
			_, _ = dst.Write(p.data) // if dst is broken, the other direction closes src
		}
	}()
	buffer := make([]byte, 32<<10)
	for {
		n, err := src.Read(buffer)
		if err != nil {
			return
		}
		inFlight <- packet{bytes.Clone(buffer[:n]), time.Now().Add(d)}
	}
}

// alarm is a timer of the kernel. Go's own timers fire up to a millisecond late
// in an idle process, which is as much as the delays to be simulated.
type alarm struct {
	*os.File
	fd int
}

func newAlarm() alarm {
	fd := must(unix.TimerfdCreate(unix.CLOCK_MONOTONIC, unix.TFD_NONBLOCK|unix.TFD_CLOEXEC))
	return alarm{os.NewFile(uintptr(fd), "timer"), fd}
}

// sleepUntil blocks until t. It is not safe for concurrent use.
func (a alarm) sleepUntil(t time.Time) {
	if d := time.Until(t); d > 0 {
		check(unix.TimerfdSettime(a.fd, 0, &unix.ItimerSpec{Value: unix.NsecToTimespec(int64(d))}, nil))
		must(a.Read(make([]byte, 8)))
	}
}
