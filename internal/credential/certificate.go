package credential

import (
	"crypto/x509"
	"errors"
)

// ClientName returns the name of the client that has presented cert. That is the common name, or else the first alternative name with its
// type as a prefix, so that it cannot pass for a common name. It is never empty, since the empty name stands for a Unix socket.
func ClientName(cert *x509.Certificate) (string, error) {
	switch {
	case cert.Subject.CommonName != "":
		return cert.Subject.CommonName, nil
	case len(cert.URIs) > 0 && cert.URIs[0].String() != "":
		return "URI:" + cert.URIs[0].String(), nil
	case len(cert.DNSNames) > 0 && cert.DNSNames[0] != "":
		return "DNS:" + cert.DNSNames[0], nil
	case len(cert.EmailAddresses) > 0 && cert.EmailAddresses[0] != "":
		return "email:" + cert.EmailAddresses[0], nil
	case len(cert.IPAddresses) > 0:
		return "IP:" + cert.IPAddresses[0].String(), nil
	}
	return "", errors.New("the client's certificate has no name; issue one with a common name")
}
