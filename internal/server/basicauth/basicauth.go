// Package basicauth is the HTTP Basic authentication of the web UI, for admin.Options.Password and for the command serve.
package basicauth

import (
	"crypto/sha256"
	"crypto/subtle"
	"errors"
	"net/http"

	"github.com/boursemq/bourse/internal/server/accept"
)

// Digest stands for a password or a whole login. The zero value matches nothing.
type Digest [sha256.Size]byte

// DigestOf returns the Digest that matches secret.
func DigestOf(secret string) Digest { return sha256.Sum256([]byte(secret)) }

// Matches compares hashes, so that its timing reveals neither the secret nor its length.
func (d Digest) Matches(given string) bool {
	got := DigestOf(given)
	return subtle.ConstantTimeCompare(got[:], d[:]) == 1
}

// Challenge responds with status 401, at which a browser asks for a login.
func Challenge(w http.ResponseWriter, text string) {
	w.Header().Set("WWW-Authenticate", `Basic realm="bourse", charset="UTF-8"`)
	http.Error(w, text, http.StatusUnauthorized)
}

var errNoLogin = errors.New("a login is required")

// Require passes to next the requests with a login that admits accepts, and challenges the others. admits may ignore the user, so the
// limit on wrong passwords counts all users as one, and the password that last succeeded works under any name.
func Require(admits func(user, password string) bool, next http.Handler) http.Handler {
	guesses := accept.NewGuesses()
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		user, password, _ := r.BasicAuth()
		err := guesses.Try(r.RemoteAddr, "", password, func() error {
			if !admits(user, password) {
				return errNoLogin
			}
			return nil
		})
		if err != nil {
			Challenge(w, err.Error())
			return
		}
		next.ServeHTTP(w, r)
	})
}
