package cluster

import (
	"context"
	"testing"
	"time"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/test/brokertest"
)

// The ack deadline is shorter than an election, and the queue learns only later that the client's node is gone.
func TestAutoExtendOutlivesTheNodeOfItsClient(t *testing.T) {
	simulate(t, func(t *testing.T) {
		b, c := startGroups(t, 1), newCallers(t)
		l, client := newBalancer(t, b.all)
		c.ok(client.Declare(c.ctx, bourse.Queue{Name: c.q, MaxRetries: bourse.NoRetry, AckDeadline: 300 * time.Millisecond}))
		started, acked := make(chan struct{}), make(chan error, 1)
		working, stop := context.WithCancel(c.ctx)
		w, err := client.StartWork(working, c.q, func(ctx context.Context, d *bourse.Delivery) error {
			close(started)
			err := brokertest.Takes(ctx, 2*clientLease)
			if err == nil {
				err = d.AckSync(ctx)
			}
			acked <- err
			return err
		}, bourse.WorkOptions{AutoExtend: true})
		c.ok(err)
		defer func() { stop(); <-w.Done() }()
		brokertest.Send(t, client, c.q, "long")
		<-started
		t.Cleanup(b.drop(0))
		brokertest.Elapse(clientLease / 4) // the balancer's health check
		l.moveTo(1)
		c.ok(<-acked)
	})
}
