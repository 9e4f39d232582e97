package remote

import (
	"time"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/errtext"
	"github.com/boursemq/bourse/remote/internal/auth"
)

// NewToken returns the credential of the client with that name, for Options.Token. The name is 1 to 255 bytes of text; it appears in
// Stats.Clients, and ServerOptions.Authorize decides by it. Any number of processes may use one token.
//
// A token does not reveal the secret, and lets its client verify the server. The same arguments give the same token, and it does not
// expire: refuse its name in ServerOptions.Authorize, change the secret, or use NewExpiringToken. The error is a *bourse.InvalidError.
func NewToken(secret, name string) (string, error) { return makeToken(secret, name, name) }

// NewExpiringToken is NewToken for a token that is valid until expires, rounded down to a second, by the system clock of the server. Its
// holder cannot change that time. From then on servers refuse the token with ErrDenied, and end the sessions that still use it, as
// Broker.Disconnect does. Options.NewToken replaces the token of a running client.
func NewExpiringToken(secret, name string, expires time.Time) (string, error) {
	if expires.Unix() < 0 || expires.UTC().Year() > 9999 {
		return "", errtext.Errorf("make a token: %w", engine.Invalid("expires", "is %v, want a time in the years 1970 to 9999", expires))
	}
	return makeToken(secret, name, auth.Subject(name, expires))
}

func makeToken(secret, name, subject string) (string, error) {
	s, err := parseSecret("secret", secret)
	if bad := auth.CheckName(name); err == nil && bad != nil {
		err = engine.Invalid("name", "%v", bad)
	}
	if err != nil {
		return "", errtext.Errorf("make a token: %w", err)
	}
	return s.Token(subject), nil
}

func parseSecret(field, text string) (*auth.Secret, error) {
	s, err := auth.NewSecret(text)
	if err != nil {
		return nil, engine.Invalid(field, "%v", err)
	}
	return s, nil
}
