package cluster

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/test/testenv"
)

// The queue recalls prefetched messages and delivers them again, and the proxy loses both effects with its connection.
func TestProxyThatMissesARecallGoesOn(t *testing.T) {
	testenv.NotQuick(t)
	simulate(t, func(t *testing.T) {
		const deadline, messages = 30 * time.Second, 8
		r := newMachineRoom(t, 3, 3)
		r.base.Replicas = 1
		all, ctx := r.launch(), ctxOf(t)
		r.ok(all[0].broker.Declare(ctx, bourse.Queue{Name: "q", AckDeadline: deadline}))
		hosts, proxies := hostsAndProxies(all, r.nodesOf(all[0], "q"))
		for range messages {
			_, err := hosts[0].broker.Enqueue(ctx, "q", bourse.Message{})
			r.ok(err)
		}
		sub, err := proxies[0].broker.Subscribe(ctx, "q", bourse.SubscribeOptions{Prefetch: messages})
		r.ok(err)
		host, proxy := r.processOf(hosts[0]).IP(), r.processOf(proxies[0]).IP()
		passes(deadline*2/3 - 100*time.Millisecond)
		r.network.Cut(host, proxy)
		passes(200 * time.Millisecond)
		r.network.Reset(proxy)
		r.network.Heal()
		soon, cancel := context.WithTimeout(ctx, deadline/3)
		defer cancel()
		for range messages {
			d, err := sub.Next(soon)
			r.ok(err)
			require.Zero(t, d.Failures)
			r.ok(d.AckSync(soon))
		}
	})
}

// An ack has waited through an outage. It frees the prefetch, and the queue delivers at the time of the ack, which is long past.
func TestDeliveryAfterAnOutageHasTimeLeft(t *testing.T) {
	for _, proxy := range []bool{false, true} {
		t.Run(fmt.Sprint("proxy ", proxy), func(t *testing.T) {
			simulate(t, func(t *testing.T) {
				o := beginOutage(t, proxy)
				o.ok(o.sub.Close())
				var err error
				o.sub, err = o.all[0].broker.Subscribe(o.ctx, "q", bourse.SubscribeOptions{Prefetch: 1})
				o.ok(err)
				held := o.next()
				o.stopPeers()
				o.ok(held.Ack())
				passes(outageDeadline * 2 / 3)
				o.startPeers()
				d := o.next()
				require.Equal(t, []any{"2", 0}, []any{d.ID, d.Failures})
				require.Greater(t, time.Until(d.Deadline()), outageDeadline/3)
				o.ok(d.AckSync(o.ctx))
				o.requireRest(3)
			})
		})
	}
}

// A node with a full disk gives up waiting for its recall, which the others commit. A second recall would requeue the deliveries that the
// first one has caused, while the program gets them.
func TestRecallOfADegradedNodeIsNotRepeated(t *testing.T) {
	testenv.NotQuick(t)
	simulate(t, func(t *testing.T) {
		const deadline, messages = 90 * time.Second, 8
		s := startOnDisks(t, largeDisk, largeDisk, smallDisk)
		s.ok(s.at(0).Declare(s.ctx, bourse.Queue{Name: "jobs"}, bourse.Queue{Name: "q", AckDeadline: deadline}))
		for range messages {
			_, err := s.at(0).Enqueue(s.ctx, "q", bourse.Message{})
			s.ok(err)
		}
		sub, err := s.at(2).Subscribe(s.ctx, "q", bourse.SubscribeOptions{Prefetch: messages})
		s.ok(err)
		acked := map[string]bool{}
		take := func() {
			d, err := sub.Next(ctxOf(t))
			s.ok(err)
			require.False(t, acked[d.ID], "an acked message has come back")
			acked[d.ID] = true
			s.ok(d.AckSync(ctxOf(t)))
		}
		take()
		take()
		passes(deadline*2/3 - time.Second)
		s.degrade(2, "jobs")
		passes(13 * time.Second) // a lease, and the pause before a repeat
		s.disks[2].capacity.Store(largeDisk)
		for range messages - 2 {
			take()
		}
	})
}
