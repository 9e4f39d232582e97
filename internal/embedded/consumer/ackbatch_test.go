package consumer

// Goal: an ack does not linger where that could fail its delivery, or keep a caller waiting. Method: proposals of a consumer without a log.

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse/internal/model"
)

func TestWhichSettlementsCanWait(t *testing.T) {
	const deadline = model.Instant(time.Hour)
	c := new(Consumer)
	ack := func(at model.Instant) *settleProposal {
		return &settleProposal{consumer: c, at: at, command: model.Settle{Kind: model.SettleAck}}
	}
	require.False(t, ack(1).CanWait(), "the queue waits for acks")

	c.acksDue.Store(int64(deadline))
	require.True(t, ack(1).CanWait())
	require.True(t, (&ackUpToProposal{consumer: c, at: 1}).CanWait())
	require.False(t, ack(deadline-ackMargin).CanWait())
	require.False(t, (&ackUpToProposal{consumer: c, at: deadline - ackMargin}).CanWait())
	require.False(t, (&syncSettleProposal{settleProposal: *ack(1)}).CanWait())
	require.False(t, (&settleProposal{consumer: c, at: 1, command: model.Settle{Kind: model.SettleNack}}).CanWait())

	c.stopping.Store(true)
	require.False(t, ack(1).CanWait(), "Drain waits for it")
}
