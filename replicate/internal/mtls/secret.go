package mtls

import (
	"crypto/ed25519"
	"crypto/hkdf"
	"crypto/rand"
	"crypto/sha256"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/hex"
	"errors"
	"math/big"
	"time"

	"github.com/boursemq/bourse/internal/credential"
)

// secret is what a node derives from a shared secret. The derivation is part of the protocol, and must never change.
type secret struct {
	protocol  string // its name in ALPN
	authority ed25519.PublicKey
	cert      tls.Certificate // of this process
}

func newSecret(text string) (secret, error) {
	material := credential.ClusterMaterial(text)
	derived, err := hkdf.Key(sha256.New, material, nil, "bourse cluster secret 1", ed25519.SeedSize+8)
	if err != nil {
		return secret{}, err
	}
	authority := ed25519.NewKeyFromSeed(derived[:ed25519.SeedSize])
	public, private, err := ed25519.GenerateKey(rand.Reader)
	if err != nil {
		return secret{}, err
	}
	der, err := x509.CreateCertificate(rand.Reader, &x509.Certificate{
		SerialNumber: big.NewInt(1), Subject: pkix.Name{CommonName: "bourse node"},
		NotBefore: time.Unix(0, 0), NotAfter: time.Date(9999, 12, 31, 23, 59, 59, 0, time.UTC),
	}, &x509.Certificate{Subject: pkix.Name{CommonName: "bourse secret"}}, public, authority)
	return secret{
		protocol:  secretPrefix + hex.EncodeToString(derived[ed25519.SeedSize:]),
		authority: ed25519.PublicKey(authority[ed25519.SeedSize:]),
		cert:      tls.Certificate{Certificate: [][]byte{der}, PrivateKey: private},
	}, err
}

// verify checks only the signature. Whoever has the secret can put any host and any dates into a certificate, so these would prove
// nothing, and a wrong clock could split the cluster.
func (s *secret) verify(cert *x509.Certificate) error {
	if !ed25519.Verify(s.authority, cert.RawTBSCertificate, cert.Signature) {
		return errors.New("the certificate is not derived from Config.Secret")
	}
	return nil
}
