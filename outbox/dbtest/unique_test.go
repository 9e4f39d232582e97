package dbtest_test

// Goal: a run follows the commit of each row of a unique job, and a job stands in only for a row that was dropped. Method: each test brings
// a job that Once will skip into the queue, in one of the ways in which a crash does, and commits the next row before or after that.

import (
	"context"
	"database/sql"
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/test/brokertest"
	"github.com/boursemq/bourse/outbox"
)

var (
	untilDone    = bourse.Dedup{UntilDone: true}
	untilStarted = bourse.Dedup{UntilStarted: true}
	replacing    = bourse.Dedup{UntilStarted: true, OnDuplicate: bourse.ReplaceWaiting}
)

// runOf returns a job for the queue "unique", always with the same ID.
func runOf(body string) bourse.Message {
	return bourse.Message{RoutingKey: "unique", ID: "ann", Body: []byte(body)}
}

// relayed commits the messages, and waits until their rows are gone.
func (in *instance) relayed(ms ...bourse.Message) {
	in.t.Helper()
	in.commit(ms...)
	in.settled(0)
}

// leftBehind publishes m and leaves its row in the table, like a relay that dies and sends no stamps. It returns the delivery, acked.
func (in *instance) leftBehind(m bourse.Message) *bourse.Delivery {
	in.tap.on(deletes, func() error { return errPlanned })
	defer in.tap.off()
	stop := in.run()
	in.commit(m)
	d := in.next("unique")
	require.NoError(in.t, stop())
	in.changeStamps()
	return d
}

// runs empties the queue "unique", and returns the bodies that Once applies.
func (in *instance) runs() (bodies []string) {
	for brokertest.Stats(in.t, in.b, "unique").Ready > 0 {
		d := in.next("unique")
		if in.applies(d) {
			bodies = append(bodies, string(d.Body))
		}
		require.False(in.t, in.applies(d))
	}
	return bodies
}

func TestTheCopyOfAUniqueJobCostsNoRun(t *testing.T) {
	for name, c := range map[string]struct {
		queue    bourse.Queue
		exchange string
		remote   bool
		want     string
	}{
		"UntilDone":    {queue: bourse.Queue{Dedup: untilDone}, want: "1"},
		"UntilStarted": {queue: bourse.Queue{Dedup: untilStarted}, want: "1", remote: true},
		"exchange":     {queue: bourse.Queue{Dedup: untilDone, Shards: 2}, exchange: "x", want: "1"},
		"replacing":    {queue: bourse.Queue{Dedup: replacing}, want: "2"},
	} {
		t.Run(name, func(t *testing.T) {
			onEach(t, func(t *testing.T, in *instance) {
				c.queue.Name = "unique"
				in.declare(c.queue, bourse.Exchange{Name: "x", Kind: bourse.Fanout}, bourse.Binding{Exchange: "x", Queue: "unique"})
				relay := in.b
				if c.remote {
					relay = clientOf(t, in.b)
				}
				one, two := runOf("1"), runOf("2")
				one.Exchange = c.exchange
				two.Exchange = c.exchange
				for _, firstRun := range []string{"before the copy", "before the next row", "after the next row"} {
					first := in.leftBehind(one)
					if firstRun == "before the copy" {
						in.requireAppliesOnce(first)
					}
					stop := in.with(relay, outbox.Options{}).run()
					in.settled(0)
					if firstRun == "before the next row" {
						in.requireAppliesOnce(first)
					}
					in.relayed(two)
					want := []string{c.want}
					if firstRun == "after the next row" {
						in.requireAppliesOnce(first)
						want = want[:0] // that run has followed both rows
						if c.want == "2" {
							want = append(want, "2")
						}
					}
					require.ElementsMatch(t, want, in.runs(), firstRun)
					require.False(t, in.applies(first), firstRun)
					require.NoError(t, stop())
				}
			})
		})
	}
}

func TestARunThatIsStillOpenDoesNotCountForALaterRow(t *testing.T) {
	onServers(t, func(t *testing.T, in *instance) {
		in.declare(bourse.Queue{Name: "unique", Dedup: untilStarted})
		first := in.leftBehind(runOf("1"))
		require.NoError(t, in.box.Once(t.Context(), first, func(*sql.Tx) error {
			in.run()
			in.relayed(runOf("2")) // the relay must not wait for this transaction
			return nil
		}))
		require.Len(t, in.runs(), 1)
	})
}

// The consumer dies between the commit of Once and the ack. A stand-in that fails must stand in again.
func TestARequeuedUniqueJobCostsNoRun(t *testing.T) {
	onEach(t, func(t *testing.T, in *instance) {
		in.declare(bourse.Queue{Name: "unique", Dedup: untilStarted})
		in.run()
		m, err := unique.Message("ann")
		require.NoError(t, err)
		for _, enqueue := range []func(){func() { in.relayed(m) }, func() { require.NoError(t, in.b.Publish(t.Context(), m)) }} {
			enqueue()
			d, err := in.b.Get(t.Context(), "unique")
			require.NoError(t, err)
			in.requireAppliesOnce(d)
			require.NoError(t, d.Release(0))
			in.until("it is requeued", func() bool { return brokertest.Stats(t, in.b, "unique").Ready == 1 })
			in.relayed(m)
			require.Equal(t, 1, brokertest.Stats(t, in.b, "unique").Ready)
			require.Equal(t, errPlanned, in.box.Once(t.Context(), d, func(*sql.Tx) error { return errPlanned }))
			require.Len(t, in.runs(), 1)
		}
	})
}

func TestAJobDoesNotStandInForARowThatWasStored(t *testing.T) {
	for name, c := range map[string]struct {
		dedup bourse.Dedup
		want  []string
	}{
		"UntilDone":    {dedup: untilDone, want: []string{"2"}},
		"UntilStarted": {dedup: untilStarted, want: []string{"2"}},
		"replacing":    {dedup: replacing, want: []string{"2"}},
		"Window":       {dedup: bourse.Dedup{Window: time.Hour}},
		"no Dedup":     {want: []string{"2"}},
	} {
		t.Run(name, func(t *testing.T) {
			onEach(t, func(t *testing.T, in *instance) {
				in.declare(bourse.Queue{Name: "unique", Dedup: c.dedup})
				in.run()
				in.relayed(runOf("1"))
				first := in.next("unique")
				in.requireAppliesOnce(first)
				in.relayed(runOf("2"))
				require.False(t, in.applies(first))
				require.Equal(t, c.want, in.runs())
			})
		})
	}
}

// Job 1 has passed Once in both queues. It waits again in one, which drops row 2, and still runs in the other, which adds that row.
func TestAfterAFanOutOnlyTheQueueThatDroppedARowStandsIn(t *testing.T) {
	for _, relay := range []string{"embedded", "remote"} {
		t.Run(relay, func(t *testing.T) {
			onEach(t, func(t *testing.T, in *instance) {
				in.declare(bourse.Queue{Name: "drops", Dedup: untilStarted}, bourse.Queue{Name: "adds", Dedup: untilStarted},
					bourse.Exchange{Name: "both", Kind: bourse.Fanout},
					bourse.Binding{Exchange: "both", Queue: "drops"}, bourse.Binding{Exchange: "both", Queue: "adds"})
				if relay == "remote" {
					in.with(clientOf(t, in.b), outbox.Options{}).run()
				} else {
					in.run()
				}
				in.relayed(bourse.Message{Exchange: "both", ID: "ann", Body: []byte("1")})
				waits, err := in.b.Get(t.Context(), "drops")
				require.NoError(t, err)
				runs, err := in.b.Get(t.Context(), "adds")
				require.NoError(t, err)
				in.requireAppliesOnce(waits)
				in.requireAppliesOnce(runs)
				require.NoError(t, waits.Release(0))
				in.until("it is requeued", func() bool { return brokertest.Stats(t, in.b, "drops").Ready == 1 })

				in.relayed(bourse.Message{Exchange: "both", ID: "ann", Body: []byte("2")})
				require.False(t, in.applies(runs))
				in.requireAppliesOnce(in.next("adds"))
				require.Equal(t, 1, brokertest.Stats(t, in.b, "drops").Ready)
				in.requireAppliesOnce(in.next("drops"))
			})
		})
	}
}

// Job 1 passes Once and is still running when job 2 arrives. It then returns to the queue, and is delivered before job 2 has run.
func TestAJobThatReturnsLeavesTheNextOneItsRun(t *testing.T) {
	fail := func(d *bourse.Delivery) error { return d.Nack() }
	release := func(d *bourse.Delivery) error { return d.Release(0) }
	for name, c := range map[string]struct {
		settle  func(*bourse.Delivery) error
		unnoted bool // the relay cannot note that job 2 was stored, as if it had died just before
	}{
		"failed":            {settle: fail},
		"released":          {settle: release},
		"failed, unnoted":   {settle: fail, unnoted: true},
		"released, unnoted": {settle: release, unnoted: true},
	} {
		t.Run(name, func(t *testing.T) {
			onEach(t, func(t *testing.T, in *instance) {
				in.declare(bourse.Queue{Name: "unique", Dedup: untilStarted, MaxRetries: 5})
				if c.unnoted {
					in.tap.on("SET body", func() error { return errPlanned })
				}
				in.run()
				sub := brokertest.Consume(t, in.b, "unique", 2)
				in.relayed(runOf("1"))
				one := brokertest.Next(t, sub)
				in.requireAppliesOnce(one)
				in.relayed(runOf("2"))
				two := brokertest.Next(t, sub)
				require.NoError(t, c.settle(one))
				require.False(t, in.applies(brokertest.Next(t, sub)))
				in.requireAppliesOnce(two)
			})
		})
	}
}

// appliedJob returns job 1, which has passed Once and is still running.
func (in *instance) appliedJob(q bourse.Queue) *bourse.Delivery {
	q.Name = "unique"
	in.declare(q)
	stop := in.run()
	in.relayed(runOf("1"))
	require.NoError(in.t, stop())
	d, err := in.b.Get(in.t.Context(), "unique")
	require.NoError(in.t, err)
	in.requireAppliesOnce(d)
	return d
}

func TestAJobWaitsForTheAnswerToALaterRow(t *testing.T) {
	for name, dedup := range map[string]bourse.Dedup{"stored": untilStarted, "dropped": untilDone} {
		t.Run(name, func(t *testing.T) {
			onEach(t, func(t *testing.T, in *instance) {
				one := in.appliedJob(bourse.Queue{Dedup: dedup})
				in.tap.on("l.seq < r.seq", func() error { return errPlanned }) // between the note and the publish
				in.run()
				in.commit(runOf("2"))
				in.until("it is noted", func() bool { return len(in.column("SELECT seq FROM bourse_outbox_runs WHERE is_row = 1")) == 2 })
				require.ErrorContains(t, in.box.Transact(t.Context(), func(tx *sql.Tx) error {
					_, err := in.box.Tx(tx).First(t.Context(), one)
					return err
				}), "has yet to learn")
				in.tap.off()
				require.Equal(t, name == "dropped", in.applies(one))
			})
		})
	}
}

func TestAJobDoesNotStandInForARowThatHasMetItself(t *testing.T) {
	onEach(t, func(t *testing.T, in *instance) {
		one := in.appliedJob(bourse.Queue{Dedup: untilStarted})
		in.commit(runOf("2"))
		in.exec("CREATE TABLE kept AS SELECT * FROM bourse_outbox")
		in.tap.on("SET body", func() error { return errPlanned })
		stop := in.run()
		in.settled(0)
		require.NoError(t, stop())
		in.tap.off()
		const columns = "id, lane, own_id, created, size, destination, group_id, message"
		in.exec("INSERT INTO bourse_outbox (" + columns + ") SELECT " + columns + " FROM kept") // as if the relay had died
		in.with(in.b, outbox.Options{}).run()
		in.settled(0)
		require.Equal(t, 2, in.enqueued("unique"))
		require.False(t, in.applies(one))
		require.Equal(t, []string{"2"}, in.runs())
	})
}

func TestAJobDoesNotStandInForARowThatIsHeld(t *testing.T) {
	onEach(t, func(t *testing.T, in *instance) {
		one := in.appliedJob(bourse.Queue{Dedup: untilStarted, MaxMessages: 1, Overflow: bourse.RejectPublish})
		brokertest.Send(t, in.b, "unique", "filler")
		in.run()
		in.commit(runOf("2"))
		in.settled(1)
		require.False(t, in.applies(one))
	})
}

// The rows with the ID ann are submitted one by one, and the others of their group must not overtake them.
func TestRepeatedUniqueJobsKeepTheOrderOfTheirGroup(t *testing.T) {
	onEach(t, func(t *testing.T, in *instance) {
		in.declare(bourse.Queue{Name: "unique", Dedup: untilDone})
		in.run()
		ms, want := numbered(5, "unique", "g")
		ms[1].ID = "ann"
		ms[3].ID = "bob"
		for range 2 {
			in.relayed(ms...)
			require.Equal(t, want, in.take("unique", 5))
		}
	})
}

// The transaction of the later row has the lower number, so the copy would be published last.
func TestACopyReplacesNoLaterRow(t *testing.T) {
	onEach(t, func(t *testing.T, in *instance) {
		in.declare(bourse.Queue{Name: "unique", Dedup: replacing})
		first := in.leftBehind(runOf("1"))
		in.requireAppliesOnce(first)
		in.commit(runOf("2"))
		in.exec("UPDATE bourse_outbox SET hold = 1, place = seq WHERE seq = 1")
		in.tap.on(readsHeld, func() error { return errPlanned })
		in.run()
		in.settled(1)
		in.tap.off()
		in.settled(0)
		require.Equal(t, []string{"2"}, in.runs())
	})
}

func TestAUniqueJobWaitsForItsQueueAndItsHistoryIsPruned(t *testing.T) {
	onEach(t, func(t *testing.T, in *instance) {
		stop := in.run()
		in.commit(runOf("1"), bourse.Message{Exchange: "x", ID: "bob"})
		in.settled(2)
		in.declare(bourse.Queue{Name: "unique", Dedup: untilDone}, bourse.Exchange{Name: "x", Kind: bourse.Fanout})
		in.settled(0)
		require.Equal(t, []string{"1"}, in.runs())
		require.Equal(t, []string{"1", "0"}, in.column("SELECT is_row FROM bourse_outbox_runs ORDER BY seq"))
		require.NoError(t, stop())
		in.with(in.b, outbox.Options{Remember: time.Millisecond}).run()
		in.until("it is pruned", func() bool { return len(in.column("SELECT seq FROM bourse_outbox_runs")) == 0 })
	})
}

// On MySQL, a query within a write would lock the end of the history, and with it the relay's next note.
func TestAnOpenFirstStallsNoRelay(t *testing.T) {
	onServers(t, func(t *testing.T, in *instance) {
		in.declare(bourse.Queue{Name: "unique", Dedup: untilStarted})
		in.run()
		in.relayed(runOf("1"))
		d := in.next("unique")
		in.requireAppliesOnce(d)
		fresh := delivery("unique", "other")
		fresh.Headers = d.Headers
		open, err := in.db.Begin()
		require.NoError(t, err)
		defer open.Rollback()
		for _, ctx := range []context.Context{t.Context(), inStep(t, "job", "a"), inStep(t, "job", "b"), inStep(t, "copy", "a")} {
			for _, d := range []*bourse.Delivery{d, fresh} {
				_, err := in.box.Tx(open).First(ctx, d)
				require.NoError(t, err)
			}
		}
		began := time.Now()
		ms, _ := numbered(20, "unique", "")
		for i := range ms {
			ms[i].ID = fmt.Sprint(i)
		}
		in.commit(append(ms, runOf("2"), job("q", "", "elsewhere"))...)
		in.next("q")
		t.Logf("the job for another queue has taken %v", time.Since(began))
		in.settled(0)
		require.Zero(t, in.log.count("WARN"), in.log)
	})
}
