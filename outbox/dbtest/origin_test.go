package dbtest_test

// Goal: brokers that share a table are noticed, and lose none of each other's events.

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/outbox"
)

var events = bourse.Exchange{Name: "events", Kind: bourse.Topic}

// service returns an instance with a broker of its own, whose queue q gets the events with a key.
func (in *instance) service(key string) *instance {
	b := openBroker(in.t, bourse.Options{}, bourse.Queue{Name: "q"}, events, bourse.Binding{Exchange: "events", Queue: "q", Key: key})
	return in.with(b, outbox.Options{})
}

func event(key string) bourse.Message {
	return bourse.Message{Exchange: "events", RoutingKey: key, Body: []byte(key)}
}

func TestTheEventOfAnotherBrokerIsHeldForItsOwnRelay(t *testing.T) {
	onEach(t, func(t *testing.T, in *instance) {
		shop, billing := in.service("order"), in.service("invoice")
		shop.lead()
		shop.relayed(event("order"), event("nobody"))
		require.Zero(t, shop.log.count("WARN"), shop.log)
		billing.commit(event("invoice"))
		in.settled(1)
		require.Contains(t, in.stats().Reason, "from another broker")
		require.Equal(t, 1, shop.log.count("several brokers use one outbox table"))

		in.until("the relay is back", func() bool { return shop.log.count("lets the others try") == 1 && shop.stats().Active })
		billing.run()
		in.until("the standby warns", func() bool { return billing.log.count("several brokers use one outbox table") == 1 })
		if !in.data.HasServer() { // the next hand-over is a minute away
			time.Sleep(time.Minute)
			require.Equal(t, []string{"invoice"}, billing.take("q", 1))
		}
	})
}

func TestInstancesWithEqualBrokersHoldNothing(t *testing.T) {
	onEach(t, func(t *testing.T, in *instance) {
		first, second := in.service("order"), in.service("order")
		first.lead()
		second.run()
		second.relayed(event("order"), event("nobody"), job("q", "", "job"))
		require.ElementsMatch(t, []string{"order", "job"}, first.take("q", 2))
		require.True(t, first.stats().Active)
	})
}

func TestClientsAndRestartsOfOneBrokerAreNotSeveralBrokers(t *testing.T) {
	onEach(t, func(t *testing.T, in *instance) {
		dir := t.TempDir()
		before := in.with(openBroker(t, bourse.Options{Dir: dir, Preallocate: 1 << 20}, bourse.Queue{Name: "q"}), outbox.Options{})
		before.commit(job("q", "", ""))
		require.NoError(t, before.b.Close())
		server := in.with(openBroker(t, bourse.Options{Dir: dir, Preallocate: 1 << 20}), outbox.Options{})
		client := in.with(clientOf(t, server.b), outbox.Options{})
		server.lead()
		client.run()
		client.relayed(job("q", "", ""))
		in.idle(3 * time.Second)
		require.Zero(t, server.log.count("WARN")+client.log.count("WARN"))
	})
}
