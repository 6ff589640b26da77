//go:build linux

package main

import (
	"os"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/lock/lock/internal/redistest"
	"github.com/lock/lock/internal/testenv"
)

func TestRetryKeepsCertificatesFromPipes(t *testing.T) {
	s := newUnconnectedShell(t)
	server := redistest.StartTLS(t, redistest.Redis7, "--tls-auth-clients", "yes")
	s.write("cert", string(server.Cert))
	s.write("key", string(server.Key))
	server.Kill()
	p := s.start("lock -u " + server.TLSAddr() + " --cacert <(cat cert) --cert cert --key <(cat key) run j true")
	s.await("output", "retrying")
	server.Restart(t)
	p.exits(0)
}

func TestRetryReadsRenewedCA(t *testing.T) {
	s := newUnconnectedShell(t)
	server := redistest.StartTLS(t, redistest.Redis7)
	s.write("ca", string(redistest.StartTLS(t, redistest.Redis7).Cert))
	s.write("next", string(server.Cert))
	server.Kill()
	p := s.start("lock -u " + server.TLSAddr() + " --cacert ca run j true")
	s.await("output", "retrying")
	require.NoError(t, os.Rename(s.path("next"), s.path("ca")))
	server.Restart(t)
	p.exits(0)
}

// In each case the standby's connections drop, and it needs a certificate for new ones.
func TestStandbyKeepsValidCertificate(t *testing.T) {
	for name, c := range map[string]struct {
		flags  string
		change func(s *shell)
	}{
		"renewed": {"--cert cert --key key", func(s *shell) {
			next := redistest.StartTLS(s.t, redistest.Redis7)
			s.write("cert", string(next.Cert))
			s.write("key", string(next.Key))
			trusted := s.server.Client(s.t).ConfigSet(s.t.Context(), "tls-ca-cert-file", s.path("cert"))
			require.NoError(s.t, trusted.Err())
		}},
		"half renewed": {"--cert cert --key key", func(s *shell) {
			s.write("cert", string(redistest.StartTLS(s.t, redistest.Redis7).Cert))
		}},
		"named pipe": {"--cert cert --key pipe", func(*shell) {}},
	} {
		t.Run(name, func(t *testing.T) {
			s := newUnconnectedShell(t)
			server := redistest.StartTLS(t, redistest.Redis7, "--tls-auth-clients", "yes")
			s.use(server.Server)
			s.write("cert", string(server.Cert))
			s.write("key", string(server.Key))
			l := s.locker()
			lk := s.hold(l, "j")
			standby := s.start("mkfifo pipe; cat key >pipe & " +
				"lock --insecure -u " + server.TLSAddr() + " " + c.flags + " run j true")
			queued := func() bool { return testenv.Must(l.Inspect(t.Context(), "j")).Waiting > 0 }
			require.Eventually(t, queued, patience, 10*time.Millisecond)

			c.change(s)
			require.NoError(t, server.Client(t).ClientKillByFilter(t.Context(), "LADDR", server.TLSAddr()).Err())
			require.NoError(t, lk.Release(t.Context()))
			standby.exits(0)
		})
	}
}
