package cli

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"os"
	"sync/atomic"

	"github.com/boursemq/bourse/internal/credential"
)

// withClientCAs returns base with the verification of client certificates by the CAs in a file. New connections get the latest CAs that
// reloads has accepted.
func withClientCAs(reloads *reloader, base *tls.Config, option, file string, required bool) (*tls.Config, error) {
	var current atomic.Pointer[tls.Config]
	use := func(content []byte) error {
		if err := credential.CheckWholePEM(content); err != nil {
			return fmt.Errorf("the file %w", err)
		}
		next := base.Clone()
		next.ClientCAs = x509.NewCertPool()
		if !next.ClientCAs.AppendCertsFromPEM(credential.PEM(content)) {
			return errors.New("the file has no PEM certificate")
		}
		next.ClientAuth = tls.VerifyClientCertIfGiven
		if required {
			next.ClientAuth = tls.RequireAndVerifyClientCert
		}
		next.SessionTicketsDisabled = true // a resumed session could outlive the CA of its certificate
		current.Store(next)
		return nil
	}
	reloads.add(reloadable{what: option, files: []string{file}, maxBytes: maxPEMBytes,
		apply: func(_ context.Context, contents [][]byte) error { return use(contents[0]) }})
	content, err := os.ReadFile(file)
	if err == nil {
		err = use(content)
	}
	if err != nil {
		return nil, fmt.Errorf("%s: %w", option, err)
	}
	latest := func(*tls.ClientHelloInfo) (*tls.Config, error) { return current.Load(), nil }
	return &tls.Config{GetConfigForClient: latest, MinVersion: base.MinVersion}, nil
}
