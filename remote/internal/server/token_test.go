package server

// Goal: a session is prolonged only by a valid token of its own client, and a server of an earlier release refuses a token that expires.

import (
	"context"
	"crypto/hkdf"
	"crypto/sha256"
	"log/slog"
	"net"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/clock"
	"github.com/boursemq/bourse/internal/credential"
	"github.com/boursemq/bourse/remote/internal/auth"
	"github.com/boursemq/bourse/remote/internal/client"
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

// earlierHandshake answers a hello as earlier releases do. They take any subject for a name, and refuse without features.
func earlierHandshake(conn net.Conn) {
	defer conn.Close()
	hello, _ := readHello(conn)
	keys, _ := hkdf.Key(sha256.New, credential.ServerMaterial(tokenSecret), nil, "bourse remote secret 1", 64)
	welcome := protocol.Welcome{Version: protocol.Version, Refusal: protocol.ErrDenied}
	if auth.SameKey(auth.Proof(keys[32:], hello.Name), hello.Key) {
		welcome = protocol.Welcome{Version: protocol.Version, Session: "session", Lease: time.Minute}
	}
	sendWelcome(conn, welcome)
}

func TestAnEarlierServerRefusesATokenThatExpires(t *testing.T) {
	secret, err := auth.NewSecret(tokenSecret)
	require.NoError(t, err)
	log := slog.New(slog.DiscardHandler)
	target := client.Target{Dial: func(context.Context) (net.Conn, error) {
		near, far := net.Pipe()
		go earlierHandshake(far) // ends with its answer
		return near, nil
	}}
	for subject, want := range map[string]error{"c": nil, auth.Subject("c", time.Now().Add(time.Hour)): protocol.ErrUnsupported} {
		token, err := auth.ParseToken(secret.Token(subject))
		require.NoError(t, err)
		c := client.New(client.Config{
			Targets:    func(context.Context) ([]client.Target, error) { return []client.Target{target}, nil },
			MaxBackoff: time.Second, Clock: clock.New(nil, log), Log: log, Tokens: client.NewTokens(token, nil),
		})
		require.ErrorIs(t, c.Await(t.Context(), true), want)
		require.NoError(t, c.Close())
	}
}
