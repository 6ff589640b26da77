package redistest

import (
	"crypto/ed25519"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"errors"
	"net"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"
)

// TLSServer is a server with a TLS port beside its plain one, which the methods
// of Server still use.
type TLSServer struct {
	*Server

	// Cert and Key are a self-signed certificate for 127.0.0.1 and its key, in PEM
	// format. The server presents the certificate, and accepts it from clients.
	Cert, Key []byte
}

// StartTLS is [Start] with a TLS port. Clients need no certificate unless args
// include "--tls-auth-clients", "yes".
func StartTLS(tb testing.TB, kind Kind, args ...string) *TLSServer {
	tb.Helper()
	cert, key, err := selfSigned()
	if err != nil {
		tb.Fatal("redistest:", err)
	}
	dir := tb.TempDir()
	certFile, keyFile := filepath.Join(dir, "tls.crt"), filepath.Join(dir, "tls.key")
	if err := errors.Join(os.WriteFile(certFile, cert, 0o600), os.WriteFile(keyFile, key, 0o600)); err != nil {
		tb.Fatal("redistest:", err)
	}
	args = append([]string{
		"--tls-cert-file", certFile, "--tls-key-file", keyFile,
		"--tls-ca-cert-file", certFile, "--tls-auth-clients", "no",
	}, args...)
	return &TLSServer{Server: startIn(tb, kind, dir, args), Cert: cert, Key: key}
}

// TLSAddr returns the host and the TLS port.
func (s *TLSServer) TLSAddr() string { return net.JoinHostPort("127.0.0.1", s.arg("--tls-port")) }

// UseTLS is an option of [Server.Client] that selects the TLS port.
func (s *TLSServer) UseTLS(o *redis.Options) {
	o.Addr, o.TLSConfig = s.TLSAddr(), trusting(s.Cert)
}

// ListenTLS is [Proxy.Listen] for a port on which the proxy terminates TLS, as a
// load balancer does. It also returns the configuration for clients. Latency does
// not delay the TLS handshake.
func (p *Proxy) ListenTLS(tb testing.TB) (string, *tls.Config) {
	tb.Helper()
	cert, key, err := selfSigned()
	if err != nil {
		tb.Fatal("redistest:", err)
	}
	pair, err := tls.X509KeyPair(cert, key)
	if err != nil {
		tb.Fatal("redistest:", err)
	}
	return p.listen(tb, &tls.Config{Certificates: []tls.Certificate{pair}}), trusting(cert)
}

func trusting(cert []byte) *tls.Config {
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM(cert)
	return &tls.Config{RootCAs: roots}
}

func selfSigned() (cert, key []byte, err error) {
	public, private, err := ed25519.GenerateKey(nil)
	if err != nil {
		return nil, nil, err
	}
	template := &x509.Certificate{
		Subject: pkix.Name{CommonName: "test"}, IPAddresses: []net.IP{net.IPv4(127, 0, 0, 1)},
		NotBefore: time.Now().Add(-time.Hour), NotAfter: time.Now().Add(24 * time.Hour),
		IsCA: true, BasicConstraintsValid: true,
	}
	cert, err = x509.CreateCertificate(rand.Reader, template, template, public, private)
	if err != nil {
		return nil, nil, err
	}
	key, err = x509.MarshalPKCS8PrivateKey(private)
	if err != nil {
		return nil, nil, err
	}
	return pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: cert}),
		pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: key}), nil
}
