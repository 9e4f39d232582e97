package cli

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"os"
	"sync/atomic"
	"time"

	"github.com/boursemq/bourse/internal/credential"
)

const maxPEMBytes = 1 << 20

// loadTLSConfig returns a configuration with the certificate of -OPTION-cert and -OPTION-key. New connections get the latest that reloads
// has accepted.
func loadTLSConfig(reloads *reloader, option, certFile, keyFile string) (*tls.Config, error) {
	options := fmt.Sprintf("-%[1]s-cert and -%[1]s-key", option)
	if certFile == "" || keyFile == "" {
		return nil, fmt.Errorf("%s need each other", options)
	}
	var current atomic.Pointer[tls.Certificate]
	files := []string{certFile, keyFile}
	reloads.add(reloadable{what: options, files: files, maxBytes: maxPEMBytes, apply: func(_ context.Context, contents [][]byte) error {
		pair, err := renewedCertificate(contents[0], contents[1])
		if err == nil {
			current.Store(&pair)
		}
		return err
	}})
	var pem [2][]byte
	for i, name := range files {
		content, err := os.ReadFile(name)
		if err != nil {
			return nil, fmt.Errorf("%s: %w", options, err)
		}
		pem[i] = credential.PEM(content)
	}
	pair, err := tls.X509KeyPair(pem[0], pem[1])
	if err != nil {
		return nil, fmt.Errorf("%s: %w", options, err)
	}
	current.Store(&pair)
	latest := func(*tls.ClientHelloInfo) (*tls.Certificate, error) { return current.Load(), nil }
	return &tls.Config{GetCertificate: latest, MinVersion: tls.VersionTLS12}, nil
}

// renewedCertificate is stricter than the start of serve, since a certificate that cannot work must not replace one that does.
func renewedCertificate(cert, key []byte) (tls.Certificate, error) {
	if err := credential.CheckWholePEM(cert); err != nil {
		return tls.Certificate{}, fmt.Errorf("the file of the certificate %w", err)
	}
	pair, err := tls.X509KeyPair(credential.PEM(cert), credential.PEM(key))
	if err != nil {
		return pair, err
	}
	leaf, err := x509.ParseCertificate(pair.Certificate[0])
	if err != nil {
		return pair, err
	}
	if now := time.Now(); now.Before(leaf.NotBefore) || now.After(leaf.NotAfter) {
		return pair, fmt.Errorf("the certificate is valid only from %s to %s", leaf.NotBefore.Format(time.RFC3339),
			leaf.NotAfter.Format(time.RFC3339))
	}
	return pair, nil
}
