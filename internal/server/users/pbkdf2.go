package users

import (
	"context"
	"crypto/pbkdf2"
	"crypto/rand"
	"crypto/sha256"
	"crypto/subtle"
	"runtime"
	"slices"
	"sync/atomic"
)

// RabbitMQ's parameters of PBKDF2-HMAC-SHA256. A hash does not state them.
const (
	derivedRounds    = 600_000
	derivedSaltBytes = 16
	derivedKeyBytes  = 32
)

// maxWrongPasswords bounds what a derivedKey remembers. One CPU needs minutes to derive so many.
const maxWrongPasswords = 1024

// derivations is a semaphore that leaves half of the CPUs to the broker.
var derivations = make(chan struct{}, max(1, runtime.GOMAXPROCS(0)/2))

// derivedKey is a password hash of PBKDF2.
//
// A derivation takes about 0.2 s of CPU. HTTP sends the password with every request, and the limit on wrong passwords does not count one
// that is repeated. So each password is derived only once. And once the right one is known, no other needs a derivation.
type derivedKey struct {
	derives func(password string) bool // fixed, like secret and turn
	secret  string                     // salts the fingerprints
	turn    chan struct{}              // a semaphore of one, which guards wrong

	right atomic.Pointer[fingerprint]
	wrong []fingerprint // oldest first
}

// fingerprint is a fast hash of a password, which never leaves the memory.
type fingerprint [sha256.Size]byte

func newDerivedKey(salt, key []byte) *derivedKey {
	derives := func(password string) bool {
		got, err := pbkdf2.Key(sha256.New, password, salt, derivedRounds, derivedKeyBytes)
		return err == nil && subtle.ConstantTimeCompare(got, key) == 1
	}
	return &derivedKey{derives: derives, secret: rand.Text(), turn: make(chan struct{}, 1)}
}

func (k *derivedKey) matches(ctx context.Context, password string) bool {
	given := fingerprint(sha256.Sum256([]byte(k.secret + password)))
	if k.right.Load() == nil {
		k.learn(ctx, password, given)
	}
	right := k.right.Load()
	return right != nil && subtle.ConstantTimeCompare(given[:], right[:]) == 1
}

// learn records whether a password is right, unless that is known or ctx ends first.
func (k *derivedKey) learn(ctx context.Context, password string, given fingerprint) {
	if !acquire(ctx, k.turn) {
		return
	}
	defer func() { <-k.turn }()
	if k.right.Load() != nil || slices.Contains(k.wrong, given) || !acquire(ctx, derivations) {
		return
	}
	defer func() { <-derivations }()
	if k.derives(password) {
		k.right.Store(&given)
		k.wrong = nil
		return
	}
	if len(k.wrong) == maxWrongPasswords {
		k.wrong = slices.Delete(k.wrong, 0, 1)
	}
	k.wrong = append(k.wrong, given)
}

func acquire(ctx context.Context, semaphore chan struct{}) bool {
	select {
	case semaphore <- struct{}{}:
		return true
	case <-ctx.Done():
		return false
	}
}
