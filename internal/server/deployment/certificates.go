package deployment

import (
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/asn1"
	"fmt"
	"regexp"
	"slices"
	"strings"

	"github.com/boursemq/bourse/internal/credential"
	"github.com/boursemq/bourse/internal/server/users"
)

// CertLogin says which name of a client's certificate is that of its user.
type CertLogin string

const (
	// CertLoginPasswordless takes either name, but only of a user without a password. A CA that admits clients to TLS need not be one that
	// the operator trusts to name administrators.
	CertLoginPasswordless CertLogin = "passwordless"
	// CertLoginSubject is RabbitMQ's ssl_cert_login_from = distinguished_name.
	CertLoginSubject CertLogin = "subject"
	// CertLoginCommonName is RabbitMQ's ssl_cert_login_from = common_name.
	CertLoginCommonName CertLogin = "common-name"
)

// userOf returns the user for whom a verified certificate stands. The empty CertLogin is CertLoginPasswordless.
func (by CertLogin) userOf(all users.List, cert *x509.Certificate) (*users.User, error) {
	names := by.namesOf(cert)
	found := slices.IndexFunc(names, func(name string) bool { return all[name] != nil })
	if found < 0 {
		return nil, fmt.Errorf("no user is named as the certificate; add one, or see -amqp-cert-login: %s", strings.Join(names, " or "))
	}
	u := all[names[found]]
	if u.HasPassword && by != CertLoginSubject && by != CertLoginCommonName {
		return nil, fmt.Errorf("a certificate stands for a user who has a password only with -amqp-cert-login subject or common-name: %s",
			u.Name)
	}
	return u, nil
}

// likeSubject matches a common name that could pass for the subject of another certificate.
var likeSubject = regexp.MustCompile(`^([A-Z]+|\d+(\.\d+)+)=[^=]`)

// namesOf returns the names that the user of a certificate may have, the preferred one first.
func (by CertLogin) namesOf(cert *x509.Certificate) []string {
	var subject pkix.RDNSequence
	if _, err := asn1.Unmarshal(cert.RawSubject, &subject); err != nil {
		subject = nil
	}
	if by == CertLoginCommonName {
		return []string{commonNames(subject)}
	}
	names := slices.Compact([]string{subjectInRabbitMQ(subject), subject.String()})
	if name, err := credential.ClientName(cert); err == nil && by != CertLoginSubject && !likeSubject.MatchString(name) {
		names = append(names, name)
	}
	return names
}

// commonNames joins the common names of a subject with commas, as RabbitMQ does.
func commonNames(subject pkix.RDNSequence) string {
	var names []string
	for _, attribute := range slices.Concat(subject...) {
		if name, isText := attribute.Value.(string); isText && attributeNames[attribute.Type.String()] == "CN" {
			names = append(names, name)
		}
	}
	return strings.Join(names, ",")
}

// attributeNames has the attributes that RabbitMQ writes by name, and not by their object identifier.
var attributeNames = map[string]string{
	"2.5.4.3": "CN", "2.5.4.4": "SN", "2.5.4.5": "SERIALNUMBER", "2.5.4.6": "C", "2.5.4.7": "L", "2.5.4.8": "ST",
	"2.5.4.10": "O", "2.5.4.11": "OU", "2.5.4.12": "TITLE", "2.5.4.42": "GIVENNAME", "2.5.4.43": "INITIALS",
	"2.5.4.44": "GENERATIONQUALIFIER", "2.5.4.65": "PSEUDONYM", "1.2.840.113549.1.9.1": "EMAILADDRESS",
	"0.9.2342.19200300.100.1.1": "UID", "0.9.2342.19200300.100.1.25": "DC",
}

// subjectInRabbitMQ spells a subject as RabbitMQ does. Package pkix has fewer names, and writes the values of the others in hex. The result
// is empty, and so names no user, if a value is not a text.
func subjectInRabbitMQ(subject pkix.RDNSequence) string {
	var parts []string
	for _, set := range slices.Backward(subject) {
		var attributes []string
		for _, attribute := range set {
			value, isText := attribute.Value.(string)
			if !isText {
				return ""
			}
			name := attribute.Type.String()
			if short, ok := attributeNames[name]; ok {
				name = short
			}
			attributes = append(attributes, name+"="+escapeAttribute(value))
		}
		parts = append(parts, strings.Join(attributes, "+"))
	}
	return strings.Join(parts, ",")
}

// escapeAttribute follows RFC 4514. Like RabbitMQ, it also writes a tilde and the bytes outside printable ASCII in hex.
func escapeAttribute(value string) string {
	var escaped strings.Builder
	for i, c := range []byte(value) {
		switch {
		case c < ' ' || c >= '~':
			fmt.Fprintf(&escaped, `\%02X`, c)
		case strings.IndexByte(`"+,;<>\`, c) >= 0, i == 0 && (c == '#' || c == ' '), i == len(value)-1 && c == ' ':
			escaped.Write([]byte{'\\', c})
		default:
			escaped.WriteByte(c)
		}
	}
	return escaped.String()
}
