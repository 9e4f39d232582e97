// Package auth derives the identity of a server and the tokens of its clients from one secret. The derivations are part of the protocol,
// and never change.
//
// The server's TLS key is derived from the secret. A token holds the public half of that key, which the client pins, and a client key,
// which is an HMAC of the token's subject. The client sends its key only after TLS has authenticated the server. Neither part reveals the
// secret, so a client cannot impersonate the server or another client, and cannot join a cluster that uses the same secret.
//
// A token is tokenPrefix and then, in URL-safe base64:
//
//	server  32 bytes  Ed25519 public key
//	key     32 bytes
//	subject the rest, up to the checksum
//	check   4 bytes   CRC-32 of all before it, which tells a mistyped token from a wrong one
//
// The subject is the client's name. In a token that expires, a zero byte and the Unix time in decimal seconds follow, so the client key
// covers the expiry. The keys of such tokens come from an HMAC key of their own.
package auth

import (
	"crypto/ed25519"
	"crypto/hkdf"
	"crypto/hmac"
	"crypto/rand"
	"crypto/sha256"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/base64"
	"encoding/binary"
	"encoding/hex"
	"errors"
	"fmt"
	"hash/crc32"
	"math/big"
	"slices"
	"strconv"
	"strings"
	"time"
	"unicode"
	"unicode/utf8"

	"github.com/boursemq/bourse/internal/credential"
)

const (
	maxNameBytes = 255
	tokenPrefix  = credential.TokenPrefix
	keyBytes     = sha256.Size
	beforeExpiry = "\x00" // no name has a control character
)

// ErrOtherServer means that the server's key is not the one in the token.
var ErrOtherServer = errors.New("the server has another secret than the one that this token was made from, or its own certificate, " +
	"which needs Options.TLS")

// Secret holds the keys that a server derives from its secret.
type Secret struct {
	server   ed25519.PrivateKey
	tokens   []byte // the HMAC key of tokens that do not expire
	expiring []byte // that of the others
}

// NewSecret derives the keys from text. It returns an error if text is not a valid secret. The error never contains text.
func NewSecret(text string) (*Secret, error) {
	if err := credential.CheckServerSecret(text); err != nil {
		return nil, err
	}
	material := credential.ServerMaterial(text)
	derived, err := hkdf.Key(sha256.New, material, nil, "bourse remote secret 1", ed25519.SeedSize+keyBytes)
	if err != nil {
		return nil, err
	}
	expiring, err := hkdf.Key(sha256.New, material, nil, "bourse remote expiring tokens 1", keyBytes)
	if err != nil {
		return nil, err
	}
	return &Secret{ed25519.NewKeyFromSeed(derived[:ed25519.SeedSize]), derived[ed25519.SeedSize:], expiring}, nil
}

func (s *Secret) public() ed25519.PublicKey { return ed25519.PublicKey(s.server[ed25519.SeedSize:]) }

func sign(key []byte, text string) []byte {
	mac := hmac.New(sha256.New, key)
	mac.Write([]byte(text))
	return mac.Sum(nil)
}

// KeyOf returns the client key for a subject.
func (s *Secret) KeyOf(subject string) []byte {
	if Expires(subject) {
		return sign(s.expiring, subject)
	}
	return sign(s.tokens, subject)
}

// Proof shows that a client has key, and is valid only in one session. A client renews its token with it, because the key from a new secret
// must not go to a server that was authenticated only by the old one, which may have leaked.
func Proof(key []byte, session string) []byte { return sign(key, session) }

// SameKey compares two keys or proofs in constant time.
func SameKey(a, b []byte) bool { return hmac.Equal(a, b) }

// Subject returns the subject of a token that expires. The time is rounded down to a second.
func Subject(name string, expires time.Time) string {
	return name + beforeExpiry + strconv.FormatInt(expires.Unix(), 10)
}

// Expires reports whether a subject has an expiry.
func Expires(subject string) bool { return strings.Contains(subject, beforeExpiry) }

// SplitSubject returns the name in a subject, and its expiry or the zero time. A malformed expiry is in the past.
func SplitSubject(subject string) (name string, expires time.Time) {
	name, digits, ok := strings.Cut(subject, beforeExpiry)
	if !ok {
		return name, time.Time{}
	}
	seconds, err := strconv.ParseUint(digits, 10, 40)
	if err != nil {
		seconds = 0
	}
	return name, time.Unix(int64(seconds), 0).UTC()
}

// CheckName returns an error if name is not a valid client name.
func CheckName(name string) error {
	if name == "" || len(name) > maxNameBytes || !utf8.ValidString(name) || strings.ContainsFunc(name, unicode.IsControl) {
		return fmt.Errorf("is %.64q, want 1 to %d bytes of text without control characters", name, maxNameBytes)
	}
	return nil
}

// Token returns the token for a subject: a name, or the result of Subject.
func (s *Secret) Token(subject string) string {
	b := slices.Concat(s.public(), s.KeyOf(subject), []byte(subject))
	return tokenPrefix + base64.RawURLEncoding.EncodeToString(binary.LittleEndian.AppendUint32(b, crc32.ChecksumIEEE(b)))
}

// Token is a client's credential.
type Token struct {
	Name    string
	Subject string
	Key     []byte
	server  ed25519.PublicKey
}

// ParseToken reads what Secret.Token returned. The error never contains text.
func ParseToken(text string) (*Token, error) {
	encoded, ok := strings.CutPrefix(credential.Token(text), tokenPrefix)
	if !ok {
		return nil, fmt.Errorf("does not begin with %q; make a token from the secret with remote.NewToken or `bourse token`", tokenPrefix)
	}
	b, err := base64.RawURLEncoding.DecodeString(encoded)
	const keys = ed25519.PublicKeySize + keyBytes
	end := len(b) - crc32.Size
	if err != nil || end <= keys || crc32.ChecksumIEEE(b[:end]) != binary.LittleEndian.Uint32(b[end:]) {
		return nil, errors.New("is truncated or mistyped; copy it again")
	}
	t := &Token{Subject: string(b[keys:end]), Key: b[ed25519.PublicKeySize:keys], server: b[:ed25519.PublicKeySize]}
	t.Name, _ = SplitSubject(t.Subject)
	return t, nil
}

// Equal reports whether t and other are the same token.
func (t *Token) Equal(other *Token) bool {
	return t.Subject == other.Subject && SameKey(t.Key, other.Key)
}

// protocolOf returns the ALPN protocol name for a server key. A client offers it, so that a server with two secrets presents the right
// certificate.
func protocolOf(server ed25519.PublicKey) string { return "bourse-" + hex.EncodeToString(server[:8]) }

// ServerConfig returns the TLS settings of a server with these secrets. Certificates carry no names or meaningful dates: clients pin the
// key, so a wrong clock or a new address cannot lock them out.
func ServerConfig(secrets []*Secret) (*tls.Config, error) {
	var certificates []tls.Certificate
	for _, s := range secrets {
		template := &x509.Certificate{
			SerialNumber: big.NewInt(1), Subject: pkix.Name{CommonName: "bourse server"},
			NotBefore: time.Unix(0, 0), NotAfter: time.Date(9999, 12, 31, 23, 59, 59, 0, time.UTC),
		}
		der, err := x509.CreateCertificate(rand.Reader, template, template, s.public(), s.server)
		if err != nil {
			return nil, err
		}
		certificates = append(certificates, tls.Certificate{Certificate: [][]byte{der}, PrivateKey: s.server})
	}
	return &tls.Config{
		MinVersion: tls.VersionTLS13, SessionTicketsDisabled: true,
		GetCertificate: func(hello *tls.ClientHelloInfo) (*tls.Certificate, error) {
			i := slices.IndexFunc(secrets, func(s *Secret) bool { return slices.Contains(hello.SupportedProtos, protocolOf(s.public())) })
			return &certificates[max(i, 0)], nil
		},
	}, nil
}

// ClientConfig returns TLS settings that accept only the server of t.
func (t *Token) ClientConfig() *tls.Config {
	return &tls.Config{
		MinVersion: tls.VersionTLS13, NextProtos: []string{protocolOf(t.server)},
		InsecureSkipVerify: true, // VerifyConnection pins the key instead
		VerifyConnection: func(state tls.ConnectionState) error {
			if !t.server.Equal(state.PeerCertificates[0].PublicKey) {
				return ErrOtherServer
			}
			return nil
		},
	}
}
