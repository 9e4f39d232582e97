package dbtest_test

// Goal: a row that is relayed again is stored once, whichever relay sends it. No queue needs Dedup for that.

import (
	"fmt"
	"log/slog"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/test/brokertest"
	"github.com/boursemq/bourse/outbox"
	"github.com/boursemq/bourse/outbox/dbtest/internal/databases"
	"github.com/boursemq/bourse/replicate/replicatetest"
	"github.com/boursemq/bourse/storage"
)

// relayWithoutDelete publishes the first batch and leaves its rows, like a relay that dies.
func (in *instance) relayWithoutDelete() {
	tried := make(chan struct{}, 1)
	in.tap.on(deletesRows(in), func() error {
		select {
		case tried <- struct{}{}:
		default:
		}
		return errPlanned
	})
	defer in.tap.off()
	stop := in.run()
	in.until("the batch is published", func() bool { return len(tried) > 0 })
	require.NoError(in.t, stop())
}

// deletesRows returns a part of the statement that deletes rows, and no notes.
func deletesRows(in *instance) string {
	if dialectOf(in.data) == outbox.MySQL {
		return "DELETE `bourse_outbox` "
	}
	return `DELETE FROM "bourse_outbox" `
}

func TestARowIsStoredOnceWhicheverRelaySendsIt(t *testing.T) {
	for _, logs := range []string{"one log", "separate logs"} {
		t.Run(logs, func(t *testing.T) {
			onEach(t, func(t *testing.T, in *instance) {
				e := brokertest.OnFS(t, new(storage.MemFS))
				if logs == "separate logs" {
					e = brokertest.PerQueue(e)
				}
				in = in.with(openBroker(t, bourse.Options{Engine: e}, bourse.Queue{Name: "q"}, bourse.Queue{Name: "wide", Shards: 2},
					bourse.Queue{Name: "unique", Dedup: untilDone}, bourse.Exchange{Name: "x", Kind: bourse.Fanout},
					bourse.Binding{Exchange: "x", Queue: "q"}, bourse.Binding{Exchange: "x", Queue: "wide"}), outbox.Options{})
				in.commit(runOf("earlier")) // the later rows with its ID are then submitted
				for _, ids := range []string{"counted", "random"} {
					ms, _ := numbered(4, "wide", "")
					in.commit(append(ms, job("q", "g", ""), job("q", "g", ""), bourse.Message{Exchange: "x"})...)
					if ids == "random" { // as a4fbc666 writes them
						in.changeStamps()
					}
					before := in.enqueued("q") + in.enqueued("wide") + in.enqueued("unique")
					in.with(clientOf(t, in.b), outbox.Options{}).relayWithoutDelete()
					in.next("unique")
					in.relayWithoutDelete()
					stop := in.with(clientOf(t, in.b), outbox.Options{}).run()
					in.settled(0)
					require.NoError(t, stop())
					require.Equal(t, 9, in.enqueued("q")+in.enqueued("wide")+in.enqueued("unique")-before, ids)
					in.commit(runOf("later"))
				}
			})
		})
	}
}

// The relay has not learned that row 2 was dropped, so job 1 does not stand in for it.
func TestADroppedRowIsTriedAnew(t *testing.T) {
	onEach(t, func(t *testing.T, in *instance) {
		one := in.appliedJob(bourse.Queue{Dedup: untilDone})
		in.commit(runOf("2"))
		in.relayWithoutDelete()
		require.NoError(t, one.AckSync(t.Context()))
		in.run()
		in.settled(0)
		require.Equal(t, []string{"2"}, in.runs())
	})
}

// The publishes wait in the logs of the leaders, which commit them when the quorum is back.
func TestALostQuorumDuplicatesNoJob(t *testing.T) {
	databases.Each(t, func(t *testing.T, d *databases.Database) {
		cluster := replicatetest.New(t, 3, bourse.Options{Logger: slog.New(slog.DiscardHandler)})
		in := newInstance(t, d).with(cluster.Broker(0), outbox.Options{})
		var ms []bourse.Message
		for i := range 6 { // so that this node leads some
			name := fmt.Sprint("q", i)
			in.declare(bourse.Queue{Name: name})
			ms = append(ms, job(name, "", ""))
		}
		in.lead()
		in.relayed(ms...)
		cluster.Cut(1)
		cluster.Cut(2)
		in.commit(ms...)
		in.settled(len(ms))
		cluster.Heal(1)
		cluster.Heal(2)
		in.settled(0)
		for _, m := range ms {
			require.NoError(t, in.b.Publish(t.Context(), m)) // it follows all copies
			in.until("the statistics are current", func() bool { return in.enqueued(m.RoutingKey) >= 3 })
			require.Equal(t, 3, in.enqueued(m.RoutingKey), m.RoutingKey)
		}
	})
}
