package server

import (
	"context"
	"sync"
	"time"

	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/chans"
	"github.com/boursemq/bourse/internal/errtext"
	"github.com/boursemq/bourse/remote/internal/auth"
	"github.com/boursemq/bourse/remote/internal/protocol"
)

func init() { handle(protocol.RenewToken, atOnce, (*session).renewToken) }

// identity is what authentication has found out about a client.
type identity struct {
	name           string
	expires        time.Time // of its token; zero: never
	previousSecret bool      // its token is from ServerOptions.PreviousSecret
}

// verifyToken returns the identity in the subject of a token. hasKey reports whether the client has shown that it has key.
func (s *Server) verifyToken(subject string, hasKey func(key []byte) bool) (identity, error) {
	for i, secret := range s.Secrets {
		if hasKey(secret.KeyOf(subject)) {
			id := identity{previousSecret: i > 0}
			id.name, id.expires = auth.SplitSubject(subject)
			return id, id.checkExpiry()
		}
	}
	return identity{}, errtext.Errorf("%w: the client has no token from this server's secret", protocol.ErrDenied)
}

// checkExpiry goes by the system's wall clock, as does whoever has made the token.
func (id identity) checkExpiry() error {
	if id.expires.IsZero() || time.Now().Before(id.expires) {
		return nil
	}
	return errtext.Errorf("%w: the token of client %q expired at %s; make a new one with `bourse token` or remote.NewExpiringToken",
		protocol.ErrDenied, id.name, id.expires.Format(time.RFC3339))
}

func (id identity) state() protocol.TokenState {
	state := protocol.TokenState{PreviousSecret: id.previousSecret}
	if !id.expires.IsZero() {
		state.ValidFor = max(time.Until(id.expires), 1)
	}
	return state
}

func (id identity) outlasts(other identity) bool {
	return !other.expires.IsZero() && (id.expires.IsZero() || id.expires.After(other.expires))
}

// sessionToken is the token with which a session ends.
type sessionToken struct {
	mu sync.Mutex // guards the fields below; leaf lock
	identity
	timer *time.Timer // runs watchToken; nil until the session has a token that expires
}

func (t *sessionToken) describe(s *backend.ClientStats) {
	t.mu.Lock()
	defer t.mu.Unlock()
	s.TokenExpires = t.expires
	s.PreviousSecret = t.previousSecret
}

// extend is called when a client resumes its session. If the reply to a renewal was lost, the client still shows its old token, but relies
// on the new one once the reply is sent again. So the token that it shows counts only if it expires later than that of the session.
func (t *sessionToken) extend(id identity) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if id.outlasts(t.identity) {
		t.identity = id
	}
}

// setToken makes the session end when the token of id expires, and no longer with its earlier token.
func (c *session) setToken(id identity) {
	c.token.mu.Lock()
	c.token.identity = id
	c.token.mu.Unlock()
	c.watchToken()
}

// watchToken ends the session if its token has expired, and otherwise sets a timer for the next check. It checks twice per lease, since a
// timer follows neither a wall clock that is set nor a machine that sleeps.
func (c *session) watchToken() {
	if _, over := chans.Await(chans.Ended, c.over); over {
		return
	}
	t := &c.token
	t.mu.Lock()
	err := t.checkExpiry()
	switch wait := min(t.state().ValidFor, c.Lease/2); {
	case err != nil || t.expires.IsZero():
	case t.timer == nil:
		t.timer = time.AfterFunc(wait, c.watchToken)
	default:
		t.timer.Reset(wait)
	}
	t.mu.Unlock()
	if err != nil && c.end(ending{reason: err.Error(), orderly: true}) {
		c.log.Warn("the token of a client has expired, and its session ends", "client", c.who.ID, "name", c.who.Name, "err", err)
	}
}

func (c *session) renewToken(_ context.Context, a protocol.Renewing) (protocol.TokenState, error) {
	id, err := c.verifyToken(a.Subject, func(key []byte) bool { return auth.SameKey(auth.Proof(key, c.secret), a.Proof) })
	if err == nil && id.name != c.who.Name {
		err = errtext.Errorf("%w: the token is for client %q, and the session belongs to %q", protocol.ErrDenied, id.name, c.who.Name)
	}
	if err != nil {
		return protocol.TokenState{}, err
	}
	c.setToken(id)
	return id.state(), nil
}
