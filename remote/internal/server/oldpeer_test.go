package server

// Goal: frames come in pieces only if both sides have announced that they can read them.

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/test/brokertest"
	"github.com/boursemq/bourse/remote/internal/link"
	"github.com/boursemq/bourse/remote/internal/protocol"
)

func TestAnOldClientGetsWholeFrames(t *testing.T) {
	withRawClient(t, func(c *rawClient) {
		t := c.T
		const size = 100 << 10
		require.NoError(t, c.b.Declare(t.Context(), bourse.Queue{Name: "large"}))
		brokertest.Send(t, c.b, "large", string(make([]byte, size)))
		require.NoError(t, c.greet(protocol.Hello{Version: protocol.Version}).Refusal)
		c.send(protocol.FrameCall, callOf(1, protocol.Get, protocol.Getting{Consumer: 1, Queue: "large"}))
		kind, body, err := link.ReadOne(c.conn, protocol.MaxAnswerBytes)
		require.NoError(t, err)
		require.EqualValues(t, protocol.FrameAnswer, kind)
		require.Greater(t, len(body), size)
		require.NoError(t, c.conn.Close())
	})
}
