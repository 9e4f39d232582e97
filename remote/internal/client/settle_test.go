package client

// Goal: a consumer does not remember every delivery that its queue has withdrawn.

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/clock"
)

func TestAbandonedDeliveriesAreForgotten(t *testing.T) {
	const deliveries = 10_000
	d := &consumer{c: new(Client), lease: &lease{phase: carried}}
	d.c.Clock = clock.New(nil, nil)
	inUse := backend.Ticket{Tag: 1}
	d.withdrawLocked(inUse, backend.ByAbort)
	for i := range uint64(deliveries) {
		ticket := backend.Ticket{Tag: 2 + i}
		d.withdrawLocked(ticket, backend.ByDeadline)
		d.Abandon(ticket)
		require.Equal(t, backend.ByDeadline, d.Withdrawn(ticket), "a pool still asks why the job has ended")
	}
	require.Less(t, len(d.over), deliveries/2)
	require.Equal(t, backend.ByAbort, d.Withdrawn(inUse))
}

func TestWithdrawnDeliveriesAreForgottenAfterARequeue(t *testing.T) {
	const deliveries = 5000
	d := &consumer{c: new(Client), lease: &lease{phase: carried}}
	d.c.Clock = clock.New(nil, nil)
	for i := range uint64(deliveries) {
		ticket := backend.Ticket{Tag: 1 + i}
		d.withdrawLocked(ticket, backend.ByDeadline)
		<-d.Requeue(ticket)
	}
	require.Less(t, len(d.over), deliveries)
}
