package dbtest_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/test/brokertest"
	"github.com/boursemq/bourse/internal/test/testenv"
	"github.com/boursemq/bourse/outbox"
	"github.com/boursemq/bourse/storage"
)

// inSetUps runs f with a broker in this process, with one whose queues share no log, and with a client.
func inSetUps(t *testing.T, f func(t *testing.T, in *instance)) {
	t.Run("local", func(t *testing.T) { onEach(t, f) })
	t.Run("separate logs", func(t *testing.T) {
		onEach(t, func(t *testing.T, in *instance) {
			e := brokertest.PerQueue(brokertest.OnFS(t, new(storage.MemFS)))
			f(t, in.with(openBroker(t, bourse.Options{Engine: e}, bourse.Queue{Name: "q"}), outbox.Options{}))
		})
	})
	t.Run("remote", func(t *testing.T) {
		onEach(t, func(t *testing.T, in *instance) {
			f(t, in.with(clientOf(t, in.b), outbox.Options{}))
		})
	})
}

func TestRefusedRowsAreHeldAndStallNoOtherQueue(t *testing.T) {
	inSetUps(t, func(t *testing.T, in *instance) {
		in.declare(bourse.Queue{Name: "full", MaxMessages: 2}, bourse.Queue{Name: "blocks", MaxMessages: 2, Overflow: bourse.Block})
		want := map[string][]string{}
		for _, queue := range []string{"missing", "full", "blocks"} {
			var ms []bourse.Message
			ms, want[queue] = numbered(7, queue, map[string]string{"full": "g"}[queue])
			in.commit(ms...)
		}
		in.commit(bourse.Message{Exchange: "x"}, job("q", "g", "passes"))
		stop := in.run()
		require.Equal(t, []string{"passes"}, in.take("q", 1))
		in.settled(7 + 5 + 5 + 1)
		in.idle(2 * time.Second)
		require.NoError(t, stop())
		require.Equal(t, 4, in.log.count("rows are held"), "one line for each cause: %s", in.log)
		require.NotEmpty(t, in.stats().Reason)
		require.Contains(t, in.column("SELECT reason FROM bourse_outbox WHERE destination = 'full' AND group_id = 'g'")[4], "full")
		require.Contains(t, in.column("SELECT reason FROM bourse_outbox WHERE destination = 'exchange x'")[0], "exchange")

		in.run() // a new relay finds the held rows
		in.declare(bourse.Queue{Name: "missing"}, bourse.Exchange{Name: "x", Kind: bourse.Fanout})
		for queue, bodies := range want {
			require.Equal(t, bodies, in.take(queue, 7))
		}
		in.settled(0)
	})
}

// The large job does not fit, and the small ones behind it would.
func TestARefusedRowHoldsBackOnlyItsGroup(t *testing.T) {
	inSetUps(t, func(t *testing.T, in *instance) {
		in.declare(bourse.Queue{Name: "small", MaxBytes: 3000})
		large := strings.Repeat("x", 2000)
		in.commit(job("small", "", large), job("small", "a", large), job("small", "a", "a2"))
		in.commit(job("small", "b", "b1"), job("small", "", "none"))
		in.run()
		in.settled(2)
		in.commit(job("small", "a", "a3"), job("small", "b", "b2"), job("q", "a", "elsewhere"))
		in.settled(3)
		require.Equal(t, 4, in.enqueued("small"))
		require.Equal(t, 1, in.enqueued("q"))
		got := slices.DeleteFunc(in.take("small", 7), func(body string) bool { return body[0] == 'b' || body == "none" })
		require.Equal(t, []string{large, large, "a2", "a3"}, got)
	})
}

// The transient queue has a log of its own.
func TestAFullGroupStallsNoOtherGroup(t *testing.T) {
	onEach(t, func(t *testing.T, in *instance) {
		in.declare(bourse.Queue{Name: "tenants", GroupMaxMessages: 2}, bourse.Queue{Name: "memory", Transient: true},
			bourse.Exchange{Name: "x", Kind: bourse.Fanout},
			bourse.Binding{Exchange: "x", Queue: "tenants"}, bourse.Binding{Exchange: "x", Queue: "memory"})
		want := map[string][]string{}
		for _, group := range []string{"a", "b", "c", "fan-out"} {
			var ms []bourse.Message
			ms, want[group] = numbered(4, "tenants", group)
			for i := range ms {
				ms[i].Exchange = map[string]string{"fan-out": "x"}[group]
			}
			in.commit(ms...)
		}
		in.run()
		in.settled(8)
		in.idle(time.Second)
		want["d"] = []string{"d0"}
		in.commit(job("tenants", "d", "d0"))
		in.settled(8)
		got := map[string][]string{}
		for range 17 {
			d := in.next("tenants")
			got[d.GroupID] = append(got[d.GroupID], string(d.Body))
		}
		require.Equal(t, want, got)
		in.settled(0)
		require.Equal(t, 4, in.enqueued("memory"))
	})
}

func TestARowThatNeverFitsOrCannotBeDecodedStays(t *testing.T) {
	onEach(t, func(t *testing.T, in *instance) {
		in.declare(bourse.Queue{Name: "small", MaxBytes: 1000})
		in.commit(job("q", "a", "later release"), job("q", "b", "corrupt"), job("small", "", strings.Repeat("x", 1001)))
		in.exec("UPDATE bourse_outbox SET message = ? WHERE group_id = 'a'", []byte{2, 0})
		in.exec("UPDATE bourse_outbox SET message = ? WHERE group_id = 'b'", []byte{1, 9})
		in.commit(job("q", "a", "a2"), job("q", "c", "c1"), job("small", "", "fits"))
		in.run()
		in.settled(4)
		in.idle(time.Second)
		require.Equal(t, []string{"c1"}, brokertest.Drain(t, in.b, "q"))
		require.Equal(t, []string{"fits"}, brokertest.Drain(t, in.b, "small"))
		reasons := in.column("SELECT reason FROM bourse_outbox ORDER BY seq")
		require.Contains(t, reasons[0], "later release")
		require.Contains(t, reasons[1], "cannot be decoded")

		in.exec("DELETE FROM bourse_outbox WHERE seq = 1") // as the manual says
		require.Equal(t, []string{"a2"}, in.take("q", 1))
	})
}

// Room appears all the time, also between two rows of a batch. The keys differ, and lead to one queue.
func TestGroupsStayInOrderAtAFullQueue(t *testing.T) {
	inSetUps(t, func(t *testing.T, in *instance) {
		in.declare(bourse.Queue{Name: "full", MaxMessages: 3}, bourse.Exchange{Name: "x", Kind: bourse.Topic},
			bourse.Binding{Exchange: "x", Queue: "full", Key: "#"}, bourse.Binding{Exchange: "x", Queue: "q", Key: "0"})
		in.run()
		sub := brokertest.Consume(t, in.b, "full", 1)
		const perRound = 12
		rounds := testenv.Size(3, 50)
		next := map[string]int{}
		receive := func(n int) {
			for range n {
				d := brokertest.Next(t, sub)
				require.Equal(t, fmt.Sprint(next[d.GroupID]), string(d.Body), "group %s", d.GroupID)
				next[d.GroupID]++
				require.NoError(t, d.Ack())
			}
		}
		for round := range rounds {
			var ms []bourse.Message
			for i := round * perRound; i < (round+1)*perRound; i++ {
				m := job(fmt.Sprint(i%2), fmt.Sprint("g", i%3), fmt.Sprint(i/3))
				m.Exchange = "x"
				ms = append(ms, m)
			}
			in.commit(ms...)
			receive(perRound / 2)
		}
		receive(rounds * perRound / 2)
		in.settled(0)
	})
}

func TestOrderAfterAnUnknownOutcome(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, in *instance) {
		disk := brokertest.NewSlowDisk()
		in = in.with(openBroker(t, bourse.Options{Engine: brokertest.OnFS(t, disk)}, bourse.Queue{Name: "q"}), outbox.Options{})
		ms, want := numbered(4, "q", "g")
		disk.Hang()
		in.commit(ms[:2]...)
		in.run()
		in.settled(2)
		in.commit(ms[2:]...)
		in.settled(4)
		disk.Resume(nil)
		in.settled(0)
		require.Equal(t, want, in.take("q", 4))
		require.Empty(t, brokertest.Drain(t, in.b, "q"))
	})
}

func TestAFanOutWithAFullTargetMakesNoCopies(t *testing.T) {
	inSetUps(t, func(t *testing.T, in *instance) {
		in.declare(bourse.Queue{Name: "full", MaxMessages: 1, Overflow: bourse.Block}, bourse.Exchange{Name: "x", Kind: bourse.Fanout},
			bourse.Binding{Exchange: "x", Queue: "full"}, bourse.Binding{Exchange: "x", Queue: "q"})
		ms, want := numbered(3, "", "")
		for i := range ms {
			ms[i].Exchange = "x"
		}
		in.commit(ms...)
		in.run()
		in.settled(2)
		in.idle(2 * time.Second)
		require.Equal(t, want, in.take("full", 3))
		in.settled(0)
		require.Equal(t, want, brokertest.Drain(t, in.b, "q"))
	})
}

// The job is just too large for one queue, which the relay cannot foresee.
func TestAPartialFanOutBacksOffWithoutLimit(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, in *instance) {
		e := brokertest.PerQueue(brokertest.OnFS(t, new(storage.MemFS)))
		in = in.with(openBroker(t, bourse.Options{Engine: e}, bourse.Queue{Name: "q"}, bourse.Queue{Name: "small", MaxBytes: 100},
			bourse.Exchange{Name: "x", Kind: bourse.Fanout}, bourse.Binding{Exchange: "x", Queue: "small"},
			bourse.Binding{Exchange: "x", Queue: "q"}), outbox.Options{Poll: time.Minute, Lease: time.Minute})
		in.commit(bourse.Message{Exchange: "x", Body: make([]byte, 100)})
		in.run()
		time.Sleep(time.Minute)
		require.EqualValues(t, 6, brokertest.Stats(t, in.b, "small").Rejected)
		require.Equal(t, 1, in.enqueued("q"))
	})
}

func TestShards(t *testing.T) {
	onEach(t, func(t *testing.T, in *instance) {
		in.declare(bourse.Queue{Name: "wide", Shards: 4})
		for _, group := range []string{"", "a", "b", "c"} {
			ms, _ := numbered(5, "wide", group)
			in.commit(ms...)
		}
		in.run()
		in.settled(0)
		next := map[string]int{}
		for range 20 {
			d := in.next("wide")
			if d.GroupID != "" {
				require.Equal(t, fmt.Sprint(d.GroupID, next[d.GroupID]), string(d.Body))
			}
			next[d.GroupID]++
		}
	})
}

// Each row has a group of its own, so a retry for each group would be a retry for each row.
func TestManyHeldRowsCostBoundedWorkAndDrainAtFullSpeed(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, in *instance) {
		n := testenv.Size(600, 20_000)
		var ms []bourse.Message
		for i := range n {
			ms = append(ms, job("later", fmt.Sprint(i), ""))
		}
		in.commit(ms...)
		in.run()
		time.Sleep(2 * time.Second)
		require.Equal(t, n, in.stats().Held)
		retries := in.tap.counter(readsHeld)
		time.Sleep(3 * time.Second)
		require.EqualValues(t, 3, retries.Load())
		writes := in.tap.counter("SET reason")
		time.Sleep(3 * time.Second)
		require.LessOrEqual(t, writes.Load(), int64(3))

		retries = in.tap.counter(readsHeld)
		in.declare(bourse.Queue{Name: "later"})
		time.Sleep(time.Second + 10*time.Millisecond)
		require.Equal(t, n, in.enqueued("later"))
		require.Less(t, retries.Load(), int64(n/255+10))
	})
}
