package main

import (
	"cmp"
	"crypto/tls"
	"crypto/x509"
	"os"
	"path/filepath"
)

// tlsOptions holds the TLS flags, which are named as in redis-cli.
type tlsOptions struct {
	enabled, insecure                            bool
	caFile, caDir, certFile, keyFile, serverName string
}

// apply adds the flags to the configuration of a URL, which is nil without TLS.
func (o tlsOptions) apply(config *tls.Config) (err error) {
	if o == (tlsOptions{}) {
		return nil
	}
	if config == nil {
		return usagef("the TLS options do not apply to a Unix socket")
	}
	config.ServerName = cmp.Or(o.serverName, config.ServerName)
	config.InsecureSkipVerify = config.InsecureSkipVerify || o.insecure
	if o.certFile != "" {
		pair, err := tls.LoadX509KeyPair(o.certFile, cmp.Or(o.keyFile, o.certFile))
		if err != nil {
			return usagef("--cert and --key: %v", err)
		}
		config.Certificates = []tls.Certificate{pair}
	} else if o.keyFile != "" {
		return usagef("--key is a TLS private key and needs --cert; for Redis keys, use --keys")
	}
	if o.caFile != "" || o.caDir != "" {
		config.RootCAs, err = o.loadRoots()
	}
	return err
}

func (o tlsOptions) loadRoots() (*x509.CertPool, error) {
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
