package amqp

import (
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/amqp/internal/frame"
	"github.com/boursemq/bourse/internal/test/brokertest"
)

func TestAStuckConsumerLearnsWhyItsExclusiveQueueEnds(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := brokertest.Open(t, bourse.Options{MemoryLimit: 8 << 20}, bourse.Exchange{Name: "all", Kind: bourse.Fanout})
		l := newPipes()
		serveOn(t, b, Options{AllowPlaintext: true}, l)
		p := newPeer(t, l.dial()).open(hello{})
		p.declare(method{Queue: "q", Exclusive: true})
		p.call(method{ID: frame.QueueBind, Queue: "q", Exchange: "all"}, frame.QueueBindOk)
		p.qos(1, false)
		p.consume(method{Queue: "q"})
		for range 200 {
			require.NoError(t, b.Publish(ctx, bourse.Message{Exchange: "all", Body: make([]byte, 64<<10)}))
		}
		p.expect(frame.BasicDeliver)
		p.expect(frame.BasicCancel)
		p.closed(preconditionFailed, "beyond its share of the memory limit")
	})
}
