package pool

// Goal: a Work outlasts a temporary error while it subscribes again. Method: a source that fails as the test says.

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/clock"
)

// refusingSource returns its errors one after the other.
type refusingSource struct {
	backend.Source
	errs []error
}

func (*refusingSource) Traits() backend.Traits { return backend.Traits{Waits: true, Resumes: true} }

func (s *refusingSource) Resolve(context.Context, string) ([]string, error) {
	err := s.errs[0]
	s.errs = s.errs[1:]
	return nil, err
}

func (s *refusingSource) Attach(ctx context.Context, queue string, _ backend.AttachOptions, _ backend.Listener) (backend.Consumer, error) {
	_, err := s.Resolve(ctx, queue)
	return nil, err
}

func TestTheFirstAttachOutlastsAnElection(t *testing.T) {
	full := errors.Join(engine.ErrUnknownOutcome, engine.ErrDiskFull)
	source := &refusingSource{errs: []error{engine.ErrUnknownOutcome, engine.ErrUnknownOutcome, full}}
	require.ErrorIs(t, new(Receiver).Attach(t.Context(), source, "q", backend.AttachOptions{}, nil), engine.ErrDiskFull)
}

func TestResubscribeBacksOffAfterErrNotLeader(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ws := &Workers{Source: &refusingSource{errs: []error{engine.ErrNotLeader, engine.ErrNotFound}}, Clock: clock.New(nil, nil)}
		before := &Work{ctx: t.Context(), Assignment: Assignment{Queues: []Weighted{{Name: "q", Weight: 1}}, Concurrency: 1}}
		began := time.Now()

		_, err := ws.resubscribe(t.Context(), before)

		require.ErrorIs(t, err, engine.ErrNotFound)
		require.Equal(t, time.Second, time.Since(began))
	})
}
