package client

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/remote/internal/protocol"
)

// Deliveries can precede the answer to a claim. The ledger keeps no ack of a transient message, so one that is held back is never sent.
func TestATransientMessageIsAckedDuringAClaim(t *testing.T) {
	l := &lease{phase: claiming, lastTag: 7, claimedTag: 7}
	sendsAck := func(ticket backend.Ticket) bool {
		l.arrived(ticket, ticket.Tag)
		return l.note(&protocol.Command{Op: protocol.OpAck, Settlement: backend.Settlement{Ticket: ticket}}, nil)
	}
	require.False(t, sendsAck(backend.Ticket{Tag: 7, Overlay: true}), "the delivery has ended with the earlier server")
	require.True(t, sendsAck(backend.Ticket{Tag: 8, Overlay: true}))
	require.False(t, sendsAck(backend.Ticket{Tag: 9}), "the ledger sends this ack after the claim")
}

// A buffered delivery can be requeued before Attach returns, and a ping then starts a Sync. Meanwhile Attach may fail, and drop the lease.
func TestASyncOutlastsTheLease(t *testing.T) {
	s := &session{c: new(Client)}
	d := &consumer{s: s, lease: new(lease)}
	ticket := backend.Ticket{Tag: 1}
	d.lease.arrived(ticket, ticket.Tag)
	d.lease.settle(new(releaseOf(ticket)))
	require.True(t, d.wantsSyncLocked())

	d.dropLease(s)

	require.NotPanics(t, func() { s.sync([]*consumer{d}) })
}
