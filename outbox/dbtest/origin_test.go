package dbtest_test

// Goal: a job goes to another broker only with Options.ShareTable, and even then no event is lost.

import (
	"context"
	"net"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/test/brokertest"
	"github.com/boursemq/bourse/internal/test/remotetest"
	"github.com/boursemq/bourse/outbox"
	"github.com/boursemq/bourse/outbox/dbtest/internal/databases"
	"github.com/boursemq/bourse/storage"
)

var events = bourse.Exchange{Name: "events", Kind: bourse.Topic}

// service returns an instance with a broker of its own, whose queue q gets the events with a key. It shares the table on purpose.
func (in *instance) service(key string) *instance {
	b := openBroker(in.t, bourse.Options{}, bourse.Queue{Name: "q"}, events, bourse.Binding{Exchange: "events", Queue: "q", Key: key})
	return in.with(b, outbox.Options{ShareTable: true})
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

		in.until("the relay is back", func() bool { return shop.log.count("lets the others try") == 1 && shop.stats().Active })
		billing.run()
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
		in.idle(3 * time.Second)
		require.Zero(t, first.log.count("WARN")+second.log.count("WARN"))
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

func TestTheJobOfAnotherServiceIsHeld(t *testing.T) {
	inSetUps(t, func(t *testing.T, shop *instance) {
		billing := shop.with(clientOf(t, openBroker(t, bourse.Options{}, bourse.Queue{Name: "q"})), outbox.Options{})
		shop.lead()
		billing.commit(job("q", "", "invoice"))
		shop.commit(job("q", "", "order"))
		shop.settled(1)
		require.Equal(t, []string{"order"}, shop.take("q", 1))
		require.Equal(t, 1, shop.enqueued("q"))
		require.Regexp(t, "Options.Table.*Options.ShareTable", shop.stats().Reason)
		if shop.data.HasServer() { // the rest takes minutes
			return
		}
		time.Sleep(time.Minute + 2*time.Second)
		require.Regexp(t, "Options.Table.*Options.ShareTable if this broker may take its jobs$", stalls(t, shop.b)[0].Detail)
		billing.run()
		time.Sleep(time.Minute + 2*time.Second)
		require.Equal(t, []string{"invoice"}, billing.take("q", 1))
		require.Equal(t, 1, shop.enqueued("q"))
		// The relay that stands by warns. Billing never does so if it has started during a hand-over.
		const warning = "several brokers use one outbox table"
		require.Equal(t, 1, max(shop.log.count(warning), billing.log.count(warning)))
	})
}

func TestShareTableAdoptsTheRowsOfABrokerThatIsGone(t *testing.T) {
	onEach(t, func(t *testing.T, in *instance) {
		in.commit(job("q", "", "a"))
		successor := in.with(openBroker(t, bourse.Options{}, bourse.Queue{Name: "q"}), outbox.Options{})
		stop := successor.run()
		in.settled(1)
		require.NoError(t, stop())
		in.with(successor.b, outbox.Options{ShareTable: true}).run()
		require.Equal(t, []string{"a"}, successor.take("q", 1))
	})
}

func TestAClientThatWasNeverConnectedTakesNoRowOfAnotherBroker(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, in *instance) {
		far := openBroker(t, bourse.Options{}, bourse.Queue{Name: "q"})
		pipes := remotetest.NewPipes()
		var up atomic.Bool
		client := dial(t, func(ctx context.Context, network, address string) (net.Conn, error) {
			if !up.Load() {
				return nil, syscall.ECONNREFUSED
			}
			return pipes.Dial(ctx, network, address)
		})
		in.commit(job("q", "", ""))
		stop := in.with(client, outbox.Options{}).run()
		time.Sleep(3 * time.Second)
		serve(t, far, pipes, nil)
		up.Store(true)
		in.until("the row is held", func() bool { return strings.Contains(in.stats().Reason, "another broker") })
		require.Zero(t, in.with(far, outbox.Options{}).enqueued("q"))
		require.NoError(t, stop())
	})
}

// Each broker leaves a row for the next.
func TestRestoresAndImportsInheritTheOrigin(t *testing.T) {
	databases.Each(t, func(t *testing.T, d *databases.Database) {
		w := newWorld(t, d)
		w.declare(bourse.Queue{Name: "q"})
		throughClient := func() { w.use(clientOf(t, w.b)) }
		for i, move := range []func(){w.restore, w.restore, w.importIntoCluster, w.restore, throughClient} {
			w.commit(job("q", "", ""))
			move()
			w.relay()
			require.Equal(t, i+1, brokertest.Stats(t, w.b, "q").Ready)
		}
	})
}

func TestAClientMakesItsServerKeepTheOrigin(t *testing.T) {
	databases.Each(t, func(t *testing.T, d *databases.Database) {
		w := newWorld(t, d)
		server := openBroker(t, bourse.Options{Engine: brokertest.OnFS(t, new(storage.MemFS))}, bourse.Queue{Name: "q"})
		w.with(clientOf(t, server), outbox.Options{}).commit(job("q", "", "a"))
		w.b = server
		w.restore()
		w.relay()
		require.Equal(t, []string{"a"}, w.take("q", 1))
	})
}
