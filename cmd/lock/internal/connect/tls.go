package main

import (
	"cmp"
	"crypto/tls"
	"crypto/x509"
	"os"
	"path/filepath"
	"sync/atomic"
)

// tlsOptions holds the TLS flags, which are named as in redis-cli.
type tlsOptions struct {
	enabled, insecure                            bool
	caFile, caDir, certFile, keyFile, serverName string

	// These are kept for later connections, because a file may be a pipe.
	cert  *clientCertificate
	roots *x509.CertPool
}

// apply adds the flags to the configuration of a URL, which is nil without TLS.
func (o *tlsOptions) apply(config *tls.Config) (err error) {
	if *o == (tlsOptions{}) {
		return nil
	}
	if config == nil {
		return usagef("the TLS options do not apply to a Unix socket")
	}
	config.ServerName = cmp.Or(o.serverName, config.ServerName)
	config.InsecureSkipVerify = config.InsecureSkipVerify || o.insecure
	if o.certFile != "" {
		if o.cert == nil {
			c := &clientCertificate{certFile: o.certFile, keyFile: cmp.Or(o.keyFile, o.certFile)}
			if err := c.load(); err != nil {
				return usagef("--cert and --key: %v", err)
			}
			o.cert = c
		}
		config.GetClientCertificate = o.cert.get
	} else if o.keyFile != "" {
		return usagef("--key is a TLS private key and needs --cert; for Redis keys, use --keys")
	}
	canRead := o.roots == nil || o.caFile == "" || isRegularFile(o.caFile)
	if canRead && (o.caFile != "" || o.caDir != "") {
		o.roots, err = o.loadRoots()
	}
	config.RootCAs = cmp.Or(o.roots, config.RootCAs)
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

func (o *tlsOptions) loadRoots() (*x509.CertPool, error) {
	roots := x509.NewCertPool()
	if o.caFile != "" {
		data, err := os.ReadFile(o.caFile)
		if err != nil {
			return nil, usagef("--cacert: %v", err)
		}
		if !roots.AppendCertsFromPEM(data) {
			return nil, usagef("--cacert: no PEM certificate in %s", o.caFile)
		}
	}
	if o.caDir != "" {
		files, err := os.ReadDir(o.caDir)
		if err != nil {
			return nil, usagef("--cacertdir: %v", err)
		}
		found := false
		for _, file := range files {
			// Subdirectories and unreadable private keys are normal here.
			data, _ := os.ReadFile(filepath.Join(o.caDir, file.Name()))
			found = roots.AppendCertsFromPEM(data) || found
		}
		if !found {
			return nil, usagef("--cacertdir: no PEM certificate in %s", o.caDir)
		}
	}
	return roots, nil
}
