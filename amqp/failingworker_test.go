package amqp

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/amqp/internal/frame"
	"github.com/boursemq/bourse/internal/test/brokertest"
	"github.com/boursemq/bourse/internal/test/inspect"
)

func TestFailingConsumerIsNamed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		clock := brokertest.NewClock()
		b, l := brokertest.Open(t, bourse.Options{Clock: clock}, bourse.JobQueue("q")), newPipes()
		s := serveOn(t, b, Options{AllowPlaintext: true}, l)
		p := newPeer(t, l.dial()).open(hello{})
		p.consume(method{Queue: "q", ConsumerTag: "broken"})
		sound := brokertest.Consume(t, b, "q", 1)
		for range 5 {
			brokertest.Send(t, b, "q", "m", "m")
			p.send(method{ID: frame.BasicReject, DeliveryTag: p.delivered("m").DeliveryTag})
			synctest.Wait()
			require.NoError(t, brokertest.Next(t, sound).Ack())
			synctest.Wait()
		}
		clock.Advance(time.Minute)
		problems := inspect.Stats(t, b).JobProblems
		require.Len(t, problems, 1)
		require.Equal(t, "worker_failing", problems[0].Reason)
		require.Contains(t, problems[0].Worker, " of AMQP connection "+s.server.Connections()[0].Name+", consumer tag broken")
	})
}
