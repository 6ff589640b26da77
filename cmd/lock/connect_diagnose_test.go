//go:build linux

package main

import (
	"crypto/ed25519"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"io"
	"net"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/lock/lock/internal/redistest"
	"github.com/lock/lock/internal/testenv"
)

// serve handles each connection to the returned address, and then closes it.
func serve(t *testing.T, handle func(net.Conn)) string {
	listener := testenv.Must(net.Listen("tcp", "127.0.0.1:0"))
	t.Cleanup(func() { _ = listener.Close() })
	go func() {
		for {
			conn, err := listener.Accept()
			if err != nil {
				return
			}
			go func() {
				defer conn.Close()
				handle(conn)
				_, _ = io.Copy(io.Discard, conn) // unread data would cause a reset
			}()
		}
	}()
	return listener.Addr().String()
}

func TestDiagnosePassword(t *testing.T) {
	s := newShell(t)
	s.use(redistest.Start(t, redistest.Redis7))
	require.NoError(t, s.server.Client(t).ConfigSet(t.Context(), "requirepass", "secret").Err())
	for url, want := range map[string]string{
		`$ADDR`:         "needs a password: use redis://:PASSWORD@HOST:PORT",
		`secret@$ADDR`:  "needs a password: use redis://:PASSWORD@HOST:PORT",
		`:secre@$ADDR`:  "check the user and password",
		`:\$PASS@$ADDR`: "unexpanded variable",
	} {
		assert.NotContains(t, s.expect("lock -u "+url+" run j true", exitUnreachable, want), "secre")
	}
}

func TestDiagnoseSentinelPassword(t *testing.T) {
	s := newShell(t)
	sentinel := redistest.StartSentinel(t)
	s.use(sentinel.Sentinel)
	admin := s.server.Client(t)
	// With a quorum that it cannot reach, the Sentinel keeps this primary.
	require.NoError(t, admin.Do(t.Context(), "SENTINEL", "SET", redistest.SentinelName, "quorum", 2).Err())
	require.NoError(t, sentinel.Primary(t).Client(t).ConfigSet(t.Context(), "requirepass", "secret+1").Err())
	check := func(cases map[string]string) {
		for url, want := range cases {
			assert.NotContains(t, s.expect(`lock -u "`+url+`" run j true`, exitUnreachable, want), "secret")
		}
	}
	check(map[string]string{
		`:secret@$ADDR?master_name=main`:           "only for the Sentinels; for the primary, use " + sentinelForm,
		`$ADDR?master_name=main`:                   "the primary needs a password: use " + sentinelForm,
		`$ADDR?master_name=main&password=secret`:   "the primary refused",
		`$ADDR?master_name=main&password=secret+1`: "%2B",
		`$ADDR?master_name=main?pass=secret`:       "separate options with &",
		`$ADDR?master_name=main/1`:                 "put /DB before the ?",
	})
	s.expect(`lock -u "redis://$ADDR?master_name=main&addr=$ADDR&password=secret%2B1" run j true`, 0)
	s.expect(`lock --cluster run j true`, exitUnreachable, "if it is a Sentinel")

	require.NoError(t, admin.ACLSetUser(t.Context(), "default", "resetpass", ">guard").Err())
	check(map[string]string{
		`$ADDR?master_name=main&password=secret%2B1`: "its own password: use 'redis://:PASSWORD@HOST:PORT?",
		`:secret+1@$ADDR?master_name=main`:           "the primary's goes in &password=PASSWORD",
	})
	s.expect(`lock -u ":guard@$ADDR?master_name=main&password=secret%2B1" run j true`, 0)
}

func TestDiagnoseSentinelOutage(t *testing.T) {
	s := newShell(t)
	s.use(redistest.StartSentinel(t).Sentinel)
	closing := s.proxy()
	closing.RefuseAll()
	addr := closing.Listen(t)
	host, port, _ := net.SplitHostPort(addr)
	require.NoError(t, s.server.Client(t).Do(t.Context(), "SENTINEL", "MONITOR", "m", host, port, 1).Err())
	s.expect(`lock -u $ADDR?master_name=m ls`, exitUnreachable, "the primary that Sentinel reports")
	s.expect(`lock -u `+addr+`?master_name=m ls`, exitUnreachable, "any Sentinel")
}

func TestDiagnoseCertificate(t *testing.T) {
	s := newUnconnectedShell(t)
	public, private, err := ed25519.GenerateKey(nil)
	require.NoError(t, err)
	for want, c := range map[string]struct {
		flags    string
		lifetime time.Duration
		version  uint16
	}{
		"check --cacert":         {"--tls", time.Hour, tls.VersionTLS13},
		"for another host":       {"--cacert crt --sni other", time.Hour, tls.VersionTLS13},
		"not valid at this time": {"--cacert crt", -time.Hour, tls.VersionTLS13},
		"neither TLS 1.2":        {"--cacert crt", time.Hour, tls.VersionTLS11},
	} {
		cert := &x509.Certificate{NotAfter: time.Now().Add(c.lifetime), IPAddresses: []net.IP{{127, 0, 0, 1}}}
		der := testenv.Must(x509.CreateCertificate(rand.Reader, cert, cert, public, private))
		s.write("crt", string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der})))
		config := &tls.Config{
			Certificates: []tls.Certificate{{Certificate: [][]byte{der}, PrivateKey: private}},
			MinVersion:   c.version, MaxVersion: c.version,
		}
		addr := serve(t, func(conn net.Conn) { _ = tls.Server(conn, config).Handshake() })
		s.expect("lock -u "+addr+" "+c.flags+" run j true", exitUnreachable, want)
	}
}

func TestDiagnoseOtherProtocol(t *testing.T) {
	s := newUnconnectedShell(t)
	s.connect(serve(t, func(conn net.Conn) { _, _ = io.WriteString(conn, "HTTP/1.1 400 Bad Request\r\n\r\n") }))
	assert.NotContains(t, s.expect(`lock ls`, exitUnreachable, "not from Redis"), "--tls")
	s.expect(`lock --tls ls`, exitUnreachable, "does not use TLS")
}

func TestDiagnoseClosedConnection(t *testing.T) {
	s := newShortShell(t)
	s.proxy().RefuseAll()
	s.expect(`lock ls`, exitUnreachable, "maxclients", "proxy", "--tls")
}

func TestDiagnoseClusterWithoutSlots(t *testing.T) {
	s := newShell(t)
	s.use(redistest.StartNode(t, redistest.Redis7))
	assert.NotContains(t, s.expect(`lock --cluster ls`, exitUnreachable, "no slots"), "--tls")
}

func TestDiagnoseRedlock(t *testing.T) {
	s := newShell(t)
	closing, guarded := s.proxy(), redistest.ProxyTo(t, s.addr)
	closing.RefuseAll()
	guarded.On(redistest.Cmd("HELLO"), redistest.ReplyError("NOAUTH Authentication required."))
	p := s.start("lock -u $ADDR -u $REDIS_URL -u " + guarded.Listen(t) + " run j true")
	s.await("output", "; retrying")
	assert.Contains(t, s.read("output"), "node 1: no reply")
	assert.Contains(t, s.read("output"), "node 2: the server needs a password")
	p.press("\x03")
	p.exits(exitStopped)
	s.expect("lock -u $ADDR -u "+guarded.Listen(t)+" -u "+guarded.Listen(t)+" run j true", exitUnreachable)

	line := "lock ls"
	for _, addr := range redistest.SharedCluster(t).Addrs() {
		line += " -u " + addr
	}
	s.expect(line+"; true", 0, "makes a Redlock", "addr=")
}
