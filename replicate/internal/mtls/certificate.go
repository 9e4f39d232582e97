package mtls

import (
	"crypto/x509"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"time"
)

// validFor reports whether cert names host. The zone of an IPv6 address and the trailing dot of a name make no difference.
func validFor(cert *x509.Certificate, host string) bool {
	if ip, err := netip.ParseAddr(host); err == nil {
		return cert.VerifyHostname(ip.WithZone("").String()) == nil
	}
	host = strings.TrimSuffix(host, ".")
	return cert.VerifyHostname(host) == nil || cert.VerifyHostname(host+".") == nil
}

// names lists the subject alternative names of cert.
func names(cert *x509.Certificate) string {
	all := slices.Clone(cert.DNSNames)
	for _, ip := range cert.IPAddresses {
		all = append(all, ip.String())
	}
	if len(all) == 0 {
		return "no host (the common name does not count)"
	}
	return fmt.Sprintf("%.200q", all[:min(len(all), 10)])
}

func checkHost(cert *x509.Certificate, host string) error {
	if validFor(cert, host) {
		return nil
	}
	entry := "DNS:" + strings.TrimSuffix(host, ".")
	if ip, err := netip.ParseAddr(host); err == nil {
		entry = "IP:" + ip.WithZone("").String()
	}
	return fmt.Errorf("the certificate is valid for %s, not for %q; issue one with subjectAltName=%s", names(cert), host, entry)
}

// checkUsages requires both key usages, since every node dials and accepts. A certificate that lists none allows all.
func checkUsages(cert *x509.Certificate) error {
	has := func(u x509.ExtKeyUsage) bool { return slices.Contains(cert.ExtKeyUsage, u) }
	if len(cert.ExtKeyUsage)+len(cert.UnknownExtKeyUsage) == 0 || has(x509.ExtKeyUsageAny) {
		return nil
	}
	var missing []string
	if !has(x509.ExtKeyUsageServerAuth) {
		missing = append(missing, "serverAuth")
	}
	if !has(x509.ExtKeyUsageClientAuth) {
		missing = append(missing, "clientAuth")
	}
	if missing == nil {
		return nil
	}
	return fmt.Errorf("the certificate lacks the key usage %s; issue one with extendedKeyUsage=serverAuth,clientAuth",
		strings.Join(missing, " and "))
}

func stamp(t time.Time) string { return t.UTC().Format(time.RFC3339) }

// checkDates checks that a certificate is valid now, or becomes valid within skew. The error's text does not contain now, so that two
// errors can be compared.
func checkDates(cert *x509.Certificate, now time.Time, skew time.Duration) error {
	switch {
	case now.After(cert.NotAfter):
		return fmt.Errorf("the certificate expired at %s; renew it, or correct the clock", stamp(cert.NotAfter))
	case now.Add(skew).Before(cert.NotBefore):
		return fmt.Errorf("the certificate is not valid before %s; correct the clock, or wait", stamp(cert.NotBefore))
	}
	return nil
}

// verifyChain returns the certificate that expires first in the longest-lived chain from presented[0] to roots.
func verifyChain(presented []*x509.Certificate, roots *x509.CertPool, usage x509.ExtKeyUsage, now time.Time) (*x509.Certificate, error) {
	if err := checkDates(presented[0], now, 0); err != nil {
		return nil, err
	}
	opts := x509.VerifyOptions{Roots: roots, Intermediates: x509.NewCertPool(), KeyUsages: []x509.ExtKeyUsage{usage}, CurrentTime: now}
	for _, cert := range presented[1:] {
		opts.Intermediates.AddCert(cert)
	}
	chains, err := presented[0].Verify(opts)
	if _, unknown := errors.AsType[x509.UnknownAuthorityError](err); unknown {
		return nil, fmt.Errorf("the certificate is issued by %.100q, which CAFile does not have; add that CA to CAFile, "+
			"or the intermediate certificates to CertFile", presented[0].Issuer)
	}
	if err != nil {
		if wrong := checkUsages(presented[0]); wrong != nil {
			return nil, wrong
		}
		return nil, fmt.Errorf("a CA of the certificate cannot be used; renew or replace that CA: %w", err)
	}
	byExpiry := func(a, b *x509.Certificate) int { return a.NotAfter.Compare(b.NotAfter) }
	var firsts []*x509.Certificate
	for _, chain := range chains {
		firsts = append(firsts, slices.MinFunc(chain, byExpiry))
	}
	return slices.MaxFunc(firsts, byExpiry), nil
}

// expiresSoon is true in the last tenth of a certificate's life, for at most 30 days. Automatic renewal usually comes earlier.
func expiresSoon(cert *x509.Certificate, now time.Time) bool {
	return cert.NotAfter.Sub(now) < min(cert.NotAfter.Sub(cert.NotBefore)/10, 30*24*time.Hour)
}
