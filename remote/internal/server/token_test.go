package server

// Goal: a session is prolonged only by a valid token of its own client.

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/remote/internal/auth"
	"github.com/boursemq/bourse/remote/internal/protocol"
)

const tokenSecret = "a secret for the tests of tokens, and long enough"

func TestRenewalNeedsATokenOfTheSameClient(t *testing.T) {
	secret, err := auth.NewSecret(tokenSecret)
	require.NoError(t, err)
	c := &session{Server: &Server{Config: Config{Secrets: []*auth.Secret{secret}}}, secret: "mine", who: backend.ClientStats{Name: "c"}}
	renew := func(subject, session string) error {
		_, err := c.renewToken(t.Context(), protocol.Renewing{Subject: subject, Proof: auth.Proof(secret.KeyOf(subject), session)})
		return err
	}
	require.NoError(t, renew("c", "mine"))
	require.ErrorIs(t, renew("other", "mine"), protocol.ErrDenied)
	require.ErrorIs(t, renew("c", "another session"), protocol.ErrDenied)
	require.ErrorContains(t, renew(auth.Subject("c", time.Unix(1, 0)), "mine"), "expired at 1970-01-01T00:00:01Z")
}
