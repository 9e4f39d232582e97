package client

import (
	"cmp"
	"context"
	"errors"
	"sync"
	"time"

	"github.com/boursemq/bourse/internal/chans"
	"github.com/boursemq/bourse/internal/errtext"
	"github.com/boursemq/bourse/remote/internal/auth"
	"github.com/boursemq/bourse/remote/internal/protocol"
)

const (
	// replacementTimeout is how long a refused client waits for the source before it goes on connecting. A later answer is still used.
	replacementTimeout = time.Second
	// A client that stays refused asks its source after a backoff between these bounds.
	firstTokenBackoff, maxTokenBackoff = time.Second, 8 * time.Second
	// A token that is due for renewal is tried again after half of its remaining time, within these bounds.
	minRenewInterval, maxRenewInterval = 100 * time.Millisecond, time.Minute
)

// Tokens holds the token of a client, and replaces it by one from a TokenSource: before it expires, while its secret is the server's
// previous one, and after a refusal. A new token is only a candidate until a server has accepted it, since during a rotation it may reach
// the client before its secret reaches the servers. A nil *Tokens is a client without a token.
type Tokens struct {
	source  *TokenSource  // nil: the token never changes; fixed, like changed
	changed chan struct{} // capacity 1: due has changed

	mu        sync.Mutex // guards the fields below; leaf lock
	current   *auth.Token
	candidate *auth.Token   // nil: none
	trying    *auth.Token   // what connect uses in the place of current; nil: current
	asking    chan struct{} // closed when the source has answered; nil if it is not being asked
	sourceErr error         // of its last answer

	expires time.Time // of current, by the server's word and this process's clock; zero: never
	due     time.Time // of the next renewal; zero: none

	answered bool // the source has answered since a server last accepted a token
	backoff  time.Duration
	askAgain time.Time // the end of the backoff
}

// NewTokens returns the tokens of a client that begins with first. source may be nil.
func NewTokens(first *auth.Token, source *TokenSource) *Tokens {
	return &Tokens{source: source, changed: make(chan struct{}, 1), current: first}
}

// InUse returns the token for a new connection, or nil.
func (t *Tokens) InUse() *auth.Token {
	if t == nil {
		return nil
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	return cmp.Or(t.trying, t.current)
}

func (t *Tokens) renewable() bool { return t != nil && t.source != nil }

func (t *Tokens) try(token *auth.Token) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.trying = token
}

// accepted records what a server has said about token, and plans its renewal.
func (t *Tokens) accepted(token *auth.Token, state protocol.TokenState) {
	if !t.renewable() {
		return
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	now, planned := time.Now(), t.due
	t.expires = time.Time{}
	t.due = time.Time{}
	if state.ValidFor > 0 {
		t.expires = now.Add(state.ValidFor)
		t.due = now.Add(max(state.ValidFor/2, minRenewInterval))
	}
	if state.PreviousSecret {
		t.due = earlier(t.due, now.Add(jittered(maxRenewInterval)))
	}
	if token == t.current && !t.due.IsZero() { // frequent reconnects must not postpone the renewal
		t.due = earlier(t.due, planned)
	}
	if token == t.candidate {
		t.candidate = nil
	}
	t.current = token
	t.answered = false
	t.backoff = 0
	t.askAgain = time.Time{}
	chans.Notify(t.changed)
}

// earlier returns the earlier of two times. The zero time means never.
func earlier(a, b time.Time) time.Time {
	if a.IsZero() || !b.IsZero() && b.Before(a) {
		return b
	}
	return a
}

// askLocked asks the source for a candidate, unless it is being asked already. The channel is closed when it has answered.
func (t *Tokens) askLocked(ctx context.Context) <-chan struct{} {
	if t.asking != nil {
		return t.asking
	}
	done := make(chan struct{})
	t.asking = done
	go func() { // ends within tokenTimeout, or with ctx; nothing waits for it
		defer close(done)
		token, err := t.source.Get(ctx)
		t.mu.Lock()
		defer t.mu.Unlock()
		switch {
		case err != nil:
		case token.Name != t.current.Name: // the permissions of a session depend on its name
			err = errtext.Errorf("Options.NewToken has returned a token for %q, but this client is %q", token.Name, t.current.Name)
		case token.Equal(t.current):
			t.candidate = nil
		default:
			t.candidate = token
		}
		t.asking = nil
		t.answered = true
		t.sourceErr = err
	}()
	return done
}

// offer returns the candidate, which may be nil, and the last error of the source.
func (t *Tokens) offer() (*auth.Token, error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.candidate, t.sourceErr
}

// askAfterRefusal is askLocked with a backoff, so that a fleet of refused clients does not overload the source.
func (t *Tokens) askAfterRefusal(ctx context.Context) <-chan struct{} {
	t.mu.Lock()
	defer t.mu.Unlock()
	now := time.Now()
	if t.asking != nil || now.Before(t.askAgain) {
		return chans.Closed
	}
	t.backoff = min(max(2*t.backoff, firstTokenBackoff), maxTokenBackoff)
	t.askAgain = now.Add(t.backoff)
	return t.askLocked(ctx)
}

// connectWithNewToken continues connect after a server has refused the current token with err. It tries the source's token.
//
// A refusal fails the client's calls and ends its session. So the result has the type refused only if the source has answered, and there is
// no session left that a later token could save.
func (c *Client) connectWithNewToken(ctx context.Context, targets []Target, err error) (conn *connection, _ error) {
	t := c.Tokens
	brief, cancel := context.WithTimeout(ctx, replacementTimeout)
	chans.Await(brief, t.askAfterRefusal(c.ctx))
	cancel()
	t.mu.Lock()
	candidate, answered, sourceErr := t.candidate, t.answered, t.sourceErr
	t.mu.Unlock()
	if _, complete := errors.AsType[refused](err); candidate != nil || !complete {
		t.try(candidate)
		conn, err = c.connectTo(ctx, targets, false)
		t.try(nil)
	}
	if err == nil {
		return conn, nil
	}
	final, isFinal := errors.AsType[refused](err)
	if isFinal {
		err = final.error
	}
	if !answered {
		return nil, errtext.Errorf("%w; Options.NewToken has not returned yet", err)
	}
	if sourceErr != nil {
		err = errtext.Errorf("%w; %s", err, errtext.Unnamed(sourceErr.Error()))
	}
	if isFinal && c.current() == nil {
		return nil, refused{err}
	}
	return nil, err
}

// keepTokenFresh renews the token of the session whenever that is due, until Close begins.
func (c *Client) keepTokenFresh() {
	ctx, cancel := context.WithCancel(c.ctx)
	defer cancel()
	go func() { // ends with ctx
		defer cancel()
		chans.Await(ctx, c.closing)
	}()
	for warned := false; c.Tokens.awaitDue(ctx); {
		err := c.renewToken(ctx)
		if err != nil && !warned && ctx.Err() == nil {
			c.Log.Warn("the token cannot be renewed; the client keeps trying", "err", err)
		}
		warned = err != nil
	}
}

// awaitDue waits until a renewal is due, and plans the next one in case that fails. It returns false if ctx ends first.
func (t *Tokens) awaitDue(ctx context.Context) bool {
	for ctx.Err() == nil {
		t.mu.Lock()
		now, due := time.Now(), t.due
		if !due.IsZero() && !due.After(now) {
			t.planRetryLocked(now)
			t.mu.Unlock()
			return true
		}
		t.mu.Unlock()
		var timer <-chan time.Time
		if !due.IsZero() {
			timer = time.After(due.Sub(now))
		}
		select {
		case <-timer:
		case <-t.changed:
		case <-ctx.Done():
		}
	}
	return false
}

func (t *Tokens) planRetryLocked(now time.Time) {
	switch left := t.expires.Sub(now); {
	case t.expires.IsZero():
		t.due = now.Add(maxRenewInterval)
	case left > 0:
		t.due = now.Add(min(max(left/2, minRenewInterval), maxRenewInterval))
	default:
		t.due = time.Time{} // the server refuses the client from now on, and connect takes over
	}
}

// renewToken asks the source for a token, and presents it to the server of the session.
func (c *Client) renewToken(ctx context.Context) error {
	t := c.Tokens
	t.mu.Lock()
	answered := t.askLocked(c.ctx)
	t.mu.Unlock()
	chans.Await(ctx, answered)
	token, err := t.offer()
	s := c.current()
	if token == nil || s == nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, tokenTimeout)
	defer cancel()
	args := protocol.Renewing{Subject: token.Subject, Proof: auth.Proof(token.Key, s.secret)}
	state, err := sessionCall(ctx, s, protocol.RenewToken, args)
	if err == nil {
		t.accepted(token, state)
	}
	if isLost(err) { // the token stays the candidate for the next session
		return nil
	}
	return err
}
