package main

import (
	"net"
	"sync"
)

// proxy is a TCP proxy to Redis that can simulate a network partition: connections stay
// open, but no data gets through.
type proxy struct {
	listener      net.Listener
	network, addr string // of the server
	wg            sync.WaitGroup
	gate          sync.RWMutex // write-locked during a partition

	mu          sync.Mutex // guards the fields below
	partitioned bool
	closed      bool
	conns       []net.Conn
}

func newProxy(network, addr string) (*proxy, error) {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		return nil, err
	}
	p := &proxy{listener: listener, network: network, addr: addr}
	p.wg.Go(p.accept)
	return p, nil
}

// Addr returns the address for clients to connect to.
func (p *proxy) Addr() string { return p.listener.Addr().String() }

// Partition stops forwarding. Data sent in the meantime is delivered after Heal.
func (p *proxy) Partition() {
	p.mu.Lock()
	defer p.mu.Unlock()
	if !p.partitioned {
		p.gate.Lock()
		p.partitioned = true
	}
}

// Heal ends the partition.
func (p *proxy) Heal() {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.partitioned {
		p.gate.Unlock()
		p.partitioned = false
	}
}

// Close closes all connections and waits for the proxy's goroutines.
func (p *proxy) Close() {
	p.Heal()
	p.listener.Close()
	p.mu.Lock()
	p.closed = true
	for _, conn := range p.conns {
		conn.Close()
	}
	p.mu.Unlock()
	p.wg.Wait()
}

func (p *proxy) accept() {
	for {
		client, err := p.listener.Accept()
		if err != nil {
			return
		}
		upstream, err := net.Dial(p.network, p.addr)
		if err != nil {
			client.Close()
			continue
		}
		p.mu.Lock()
		p.conns = append(p.conns, client, upstream)
		if p.closed {
			client.Close()
			upstream.Close()
		}
		p.mu.Unlock()
		p.wg.Go(func() { p.forward(client, upstream) })
		p.wg.Go(func() { p.forward(upstream, client) })
	}
}

// forward copies from one connection to the other until either is closed.
func (p *proxy) forward(to, from net.Conn) {
	defer to.Close()
	defer from.Close()
	buf := make([]byte, 4096)
	for {
		n, err := from.Read(buf)
		if err != nil {
			return
		}
		p.gate.RLock()
		_, err = to.Write(buf[:n])
		p.gate.RUnlock()
		if err != nil {
			return
		}
	}
}
