package client

import (
	"context"
	"errors"
	"time"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/chans"
	"github.com/boursemq/bourse/internal/errtext"
	"github.com/boursemq/bourse/internal/guard"
	"github.com/boursemq/bourse/remote/internal/auth"
)

const (
	// tokenTimeout bounds one call of the user's function, and one renewal at the server.
	tokenTimeout = 10 * time.Second
	// maxTokenCalls limits the calls that still run because they ignore their contexts. One call that hangs must not end all renewals, and
	// a function that always hangs must not leak goroutines without end.
	maxTokenCalls = 8
)

// TokenSource calls remote.Options.NewToken, which may block, fail or panic.
type TokenSource struct {
	newToken func(context.Context) (string, error)
	guard    guard.Guard
	calls    chan struct{} // a semaphore with capacity maxTokenCalls
}

// NewTokenSource returns a source that calls newToken.
func NewTokenSource(newToken func(context.Context) (string, error), g guard.Guard) *TokenSource {
	return &TokenSource{newToken: newToken, guard: g, calls: make(chan struct{}, maxTokenCalls)}
}

// Get returns a token. It waits at most until ctx ends, or for tokenTimeout.
func (s *TokenSource) Get(ctx context.Context) (*auth.Token, error) {
	select {
	case s.calls <- struct{}{}:
	default:
		return nil, errtext.Errorf("%d calls of Options.NewToken ignore their contexts and have not returned", maxTokenCalls)
	}
	ctx, cancel := context.WithTimeout(ctx, tokenTimeout)
	defer cancel()
	var text string
	done := make(chan error, 1)
	go func() { // ends with the user's function; nothing waits for it beyond ctx
		err := errors.New("it has called runtime.Goexit")
		defer func() {
			<-s.calls
			done <- err
		}()
		panicked := s.guard.Call("Options.NewToken", "", "", func() {
			text, err = s.newToken(ctx)
			if err != nil {
				err = errtext.Wrap(err.Error(), err) // Error is user code too
			}
		})
		if panicked != nil {
			err = panicked
		}
	}()
	err, returned := chans.Await(ctx, done)
	if !returned {
		err = ctx.Err()
	}
	if err != nil {
		return nil, errtext.Errorf("Options.NewToken has failed: %w", err)
	}
	token, err := auth.ParseToken(text)
	if err != nil {
		return nil, engine.Invalid("Options.NewToken", "has returned a text that %v", err)
	}
	return token, nil
}
