package connect

import (
	"cmp"
	"crypto/tls"
	"crypto/x509"
	"os"
	"path/filepath"
	"sync/atomic"

	"github.com/lock/lock/cmd/lock/internal/cli"
	"github.com/lock/lock/cmd/lock/internal/exit"
)

// TLS holds the TLS flags, which are named as in redis-cli.
type TLS struct {
	enabled, insecure                            bool
	caFile, caDir, certFile, keyFile, serverName string

	// These are kept for later connections, because a file may be a pipe.
	cert  *clientCertificate
	roots *x509.CertPool
}

// Flags returns the flags that set t.
func (t *TLS) Flags() []cli.Flag {
	return []cli.Flag{
		cli.Bool(&t.enabled, "tls", "", "use TLS; implied by the next six options"),
		cli.String(&t.caFile, "cacert", "", "FILE", "trusted CA certificates"),
		cli.String(&t.caDir, "cacertdir", "", "DIR", "directory of trusted CA certificates"),
		cli.String(&t.certFile, "cert", "", "FILE", "client certificate"),
		cli.String(&t.keyFile, "key", "", "FILE", "private key of the client certificate"),
		cli.String(&t.serverName, "sni", "", "HOST", "server name to send and verify"),
		cli.Bool(&t.insecure, "insecure", "", "do not verify the server's certificate"),
	}
}

// Roots returns the certificates of --cacert and --cacertdir, as Config.Endpoints last read them.
func (t *TLS) Roots() *x509.CertPool { return t.roots }

// apply adds the flags to the configuration of a URL, which is nil without TLS.
func (t *TLS) apply(config *tls.Config) (err error) {
	if *t == (TLS{}) {
		return nil
	}
	if config == nil {
		return exit.Usagef("the TLS options do not apply to a Unix socket")
	}
	config.ServerName = cmp.Or(t.serverName, config.ServerName)
	config.InsecureSkipVerify = config.InsecureSkipVerify || t.insecure
	if t.certFile != "" {
		if t.cert == nil {
			c := &clientCertificate{certFile: t.certFile, keyFile: cmp.Or(t.keyFile, t.certFile)}
			if err := c.load(); err != nil {
				return exit.Usagef("--cert and --key: %v", err)
			}
			t.cert = c
		}
		config.GetClientCertificate = t.cert.get
	} else if t.keyFile != "" {
		return exit.Usagef("--key is a TLS private key and needs --cert; for Redis keys, use --keys")
	}
	canRead := t.roots == nil || t.caFile == "" || isRegularFile(t.caFile)
	if canRead && (t.caFile != "" || t.caDir != "") {
		t.roots, err = t.loadRoots()
	}
	config.RootCAs = cmp.Or(t.roots, config.RootCAs)
	return err
}

// A clientCertificate follows its files, because a standby can outlive a certificate.
type clientCertificate struct {
	certFile, keyFile string
	last              atomic.Pointer[tls.Certificate] // the last pair that could be loaded
}

func (c *clientCertificate) load() error {
	pair, err := tls.LoadX509KeyPair(c.certFile, c.keyFile)
	if err == nil {
		c.last.Store(&pair)
	}
	return err
}

// get implements tls.Config.GetClientCertificate.
func (c *clientCertificate) get(request *tls.CertificateRequestInfo) (*tls.Certificate, error) {
	if isRegularFile(c.certFile) && isRegularFile(c.keyFile) { // a pipe can be read only once
		_ = c.load() // it fails if only one of the files has been renewed so far
	}
	if pair := c.last.Load(); request.SupportsCertificate(pair) == nil {
		return pair, nil
	}
	return new(tls.Certificate), nil // send none, as with tls.Config.Certificates
}

func isRegularFile(name string) bool {
	info, err := os.Stat(name)
	return err == nil && info.Mode().IsRegular()
}

func (t *TLS) loadRoots() (*x509.CertPool, error) {
	roots := x509.NewCertPool()
	if t.caFile != "" {
		data, err := os.ReadFile(t.caFile)
		if err != nil {
			return nil, exit.Usagef("--cacert: %v", err)
		}
		if !roots.AppendCertsFromPEM(data) {
			return nil, exit.Usagef("--cacert: no PEM certificate in %s", t.caFile)
		}
	}
	if t.caDir != "" {
		files, err := os.ReadDir(t.caDir)
		if err != nil {
			return nil, exit.Usagef("--cacertdir: %v", err)
		}
		found := false
		for _, file := range files {
			// Subdirectories and unreadable private keys are normal here.
			data, _ := os.ReadFile(filepath.Join(t.caDir, file.Name()))
			found = roots.AppendCertsFromPEM(data) || found
		}
		if !found {
			return nil, exit.Usagef("--cacertdir: no PEM certificate in %s", t.caDir)
		}
	}
	return roots, nil
}
