package remote

import (
	"crypto/tls"

	"github.com/boursemq/bourse/engine"
)

// serverTLS returns a checked copy of ServerOptions.TLS. The same rules apply to what its GetConfigForClient returns, which replaces it.
func serverTLS(own *tls.Config, hasSecret bool) (*tls.Config, error) {
	const field = "ServerOptions.TLS"
	base, err := onlyTLS13(field, own)
	if err != nil {
		return nil, err
	}
	choose := own.GetConfigForClient
	if choose == nil {
		return base, checkClientCAs(field, base, hasSecret)
	}
	base.GetConfigForClient = func(hello *tls.ClientHelloInfo) (*tls.Config, error) {
		const result = "the result of " + field + ".GetConfigForClient"
		chosen, err := choose(hello)
		switch {
		case err != nil:
			return nil, err
		case chosen == nil:
			return nil, checkClientCAs(field, base, hasSecret)
		}
		if err := checkClientCAs(result, chosen, hasSecret); err != nil {
			return nil, err
		}
		return onlyTLS13(result, chosen)
	}
	return base, nil
}

// checkClientCAs refuses settings under which a client certificate is accepted although no CA was named. Package tls would verify it
// against the system's root CAs, from which anybody can get a certificate.
func checkClientCAs(field string, cfg *tls.Config, hasSecret bool) error {
	admits := cfg.ClientAuth == tls.RequireAndVerifyClientCert || cfg.ClientAuth == tls.VerifyClientCertIfGiven && !hasSecret
	if admits && cfg.ClientCAs == nil {
		return engine.Invalid(field, "has no ClientCAs, so any public CA could admit clients; set it to the CA of your clients")
	}
	return nil
}

func onlyTLS13(field string, own *tls.Config) (*tls.Config, error) {
	if own.MaxVersion != 0 && own.MaxVersion < tls.VersionTLS13 {
		return nil, engine.Invalid(field, "has a MaxVersion below TLS 1.3")
	}
	own = own.Clone()
	own.MinVersion = tls.VersionTLS13
	return own, nil
}
