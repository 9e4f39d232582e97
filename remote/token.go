package remote

import (
	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/errtext"
	"github.com/boursemq/bourse/remote/internal/auth"
)

// NewToken returns the credential of the client with that name, for Options.Token. The name is 1 to 255 bytes of text; it appears in
// Stats.Clients, and ServerOptions.Authorize decides by it. Any number of processes may use one token.
//
// A token does not reveal the secret, and lets its client verify the server. The same arguments give the same token, and it does not
// expire: refuse its name in ServerOptions.Authorize, or change the secret. The error is a *bourse.InvalidError.
func NewToken(secret, name string) (string, error) {
	s, err := parseSecret("secret", secret)
	if bad := auth.CheckName(name); err == nil && bad != nil {
		err = engine.Invalid("name", "%v", bad)
	}
	if err != nil {
		return "", errtext.Errorf("make a token: %w", err)
	}
	return s.Token(name), nil
}

func parseSecret(field, text string) (*auth.Secret, error) {
	s, err := auth.NewSecret(text)
	if err != nil {
		return nil, engine.Invalid(field, "%v", err)
	}
	return s, nil
}
