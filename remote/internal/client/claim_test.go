package client

import (
	"math"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/clock"
	"github.com/boursemq/bourse/remote/internal/link"
	"github.com/boursemq/bourse/remote/internal/protocol"
)

// Goal: a relaying server can read the settings of a consumer that it has claimed, even if its own session ends just after the answer.
func TestAClaimThatItsSessionHasNotOutlived(t *testing.T) {
	ended := &session{}
	d := &consumer{s: ended, lease: &lease{phase: carried, givenUp: errEnded}}
	var answer backend.ConsumerInfo
	answer.Queue.Name = "mail"

	d.claimed(ended, &answer, nil, nil)

	require.Equal(t, "mail", d.Settings().Name)
	require.Equal(t, carried, d.lease.phase, "the next session must claim it again")
}

// Deliveries can precede the answer to a claim. If they fill the window, the server sends no more until it hears that they were taken.
func TestAWindowThatIsTakenDuringAClaimIsReported(t *testing.T) {
	s := &session{c: new(Client), link: link.New(func() {}, time.Minute, 0)}
	s.c.Clock = clock.New(nil, nil)
	s.c.leaseClock.init(nil)
	s.validFor.Store(math.MaxInt64)
	d := s.newConsumer(backend.Signal(nil))
	d.lease = &lease{phase: claiming, until: math.MaxInt64}
	d.waiting = []backend.Delivery{{Ref: protocol.ConsumerWindow}}
	_, err := d.Take(nil, 1)
	require.NoError(t, err)

	d.claimed(s, new(backend.ConsumerInfo), nil, nil)

	want := protocol.Command{Op: protocol.OpTaken, Consumer: d.id, Number: protocol.ConsumerWindow}
	require.EqualValues(t, link.HeaderBytes+len(want.AppendTo(nil)), s.link.Backlog())
	require.Zero(t, d.freed)
}
