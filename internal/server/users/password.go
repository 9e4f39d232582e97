package users

import (
	"bytes"
	"context"
	"crypto/md5"
	"crypto/rand"
	"crypto/sha256"
	"crypto/sha512"
	"crypto/subtle"
	"encoding/base64"
	"errors"
	"fmt"
	"hash"
)

const saltBytes = 4

// Algorithm is a hash function for passwords, under the name of its module in RabbitMQ.
type Algorithm string

// The algorithms that RabbitMQ has without plugins.
const (
	SHA256 Algorithm = "rabbit_password_hashing_sha256"
	SHA512 Algorithm = "rabbit_password_hashing_sha512"
	MD5    Algorithm = "rabbit_password_hashing_md5"
	PBKDF2 Algorithm = "rabbit_password_hashing_pbkdf2_sha256"
)

var hashes = map[Algorithm]func() hash.Hash{SHA256: sha256.New, SHA512: sha512.New, MD5: md5.New}

// ErrUnknownAlgorithm is the error of ParseHash for the algorithm of a plugin.
var ErrUnknownAlgorithm = errors.New("the hashing algorithm is unknown")

// Password is a salted hash. The zero value matches no password, which suits a user who logs in with a certificate or a token.
type Password struct {
	Algorithm Algorithm
	salt, sum []byte
	derived   *derivedKey // in place of salt and sum, with PBKDF2
}

// ParseHash reads RabbitMQ's form, base64(salt + hash(salt + password)). Without an algorithm, the length of the hash selects one. The
// error never quotes the hash.
func ParseHash(encoded string, algorithm Algorithm) (Password, error) {
	if encoded == "" {
		return Password{}, nil
	}
	if algorithm != "" && algorithm != PBKDF2 && hashes[algorithm] == nil {
		return Password{}, ErrUnknownAlgorithm
	}
	raw, err := base64.StdEncoding.DecodeString(encoded)
	if err != nil {
		return Password{}, errors.New("is not base64")
	}
	if (algorithm == "" || algorithm == PBKDF2) && len(raw) == derivedSaltBytes+derivedKeyBytes {
		return Password{Algorithm: PBKDF2, derived: newDerivedKey(raw[:derivedSaltBytes], raw[derivedSaltBytes:])}, nil
	}
	for candidate, newHash := range hashes {
		if (algorithm == "" || algorithm == candidate) && len(raw) == saltBytes+newHash().Size() {
			p := Password{Algorithm: candidate, salt: raw[:saltBytes], sum: raw[saltBytes:]}
			if bytes.Equal(p.hashOf(""), p.sum) { // Tools give the empty password to a user who is to have none.
				return Password{}, nil
			}
			return p, nil
		}
	}
	return Password{}, fmt.Errorf("has %d bytes, which does not fit hashing_algorithm; rabbitmqctl hash_password makes a hash", len(raw))
}

// NewPassword hashes a password.
func NewPassword(password string) Password {
	p := Password{Algorithm: SHA256, salt: []byte(rand.Text()[:saltBytes])}
	p.sum = p.hashOf(password)
	return p
}

func (p Password) hashOf(password string) []byte {
	newHash := hashes[p.Algorithm]
	if newHash == nil {
		newHash = sha256.New
	}
	h := newHash()
	h.Write(p.salt)
	h.Write([]byte(password))
	return h.Sum(nil)
}

// Matches compares in constant time. The empty password never matches. With PBKDF2 it may wait for other checks, and is false if ctx ends
// meanwhile.
func (p Password) Matches(ctx context.Context, password string) bool {
	if p.derived != nil {
		return password != "" && p.derived.matches(ctx, password)
	}
	return subtle.ConstantTimeCompare(p.hashOf(password), p.sum) == 1 && password != ""
}
