package dbtest_test

import (
	"database/sql"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/test/brokertest"
	"github.com/boursemq/bourse/outbox"
	"github.com/boursemq/bourse/outbox/dbtest/internal/databases"
)

var unique = bourse.Kind[string]{Name: "unique", Queue: "unique", Unique: true}

func delivery(queue, id string) *bourse.Delivery {
	return &bourse.Delivery{Queue: queue, Message: bourse.Message{ID: id}}
}

// applies reports whether Once calls its function for d.
func (in *instance) applies(d *bourse.Delivery) (called bool) {
	in.t.Helper()
	require.NoError(in.t, in.box.Once(in.t.Context(), d, func(*sql.Tx) error {
		called = true
		return nil
	}))
	return called
}

func (in *instance) requireAppliesOnce(d *bourse.Delivery) {
	in.t.Helper()
	require.True(in.t, in.applies(d))
	require.False(in.t, in.applies(d))
}

// replayed rejects the next job of a queue after f, and returns its delivery after a replay.
func (in *instance) replayed(queue string, f func(*bourse.Delivery)) *bourse.Delivery {
	sub := brokertest.Consume(in.t, in.b, queue, 1)
	d := brokertest.Next(in.t, sub)
	require.NoError(in.t, d.Reject("planned"))
	require.NoError(in.t, sub.Close())
	f(d)
	in.until("it is dead", func() bool { return brokertest.Stats(in.t, in.b, bourse.ParkingQueue).Ready == 1 })
	_, err := in.b.Replay(in.t.Context(), bourse.ParkingQueue, bourse.ReplayOptions{})
	require.NoError(in.t, err)
	return in.next(queue)
}

func TestARepeatedUniqueJobCommitsAndEachRunApplies(t *testing.T) {
	onEach(t, func(t *testing.T, in *instance) {
		in.declare(bourse.Queue{Name: "unique", Dedup: bourse.Dedup{UntilDone: true}})
		m, err := unique.Message("ann")
		require.NoError(t, err)
		in.run()
		for range 2 {
			in.commit(m, m)
			in.commit(m)
			in.settled(0)
			require.Equal(t, 1, brokertest.Stats(t, in.b, "unique").Ready)
			in.requireAppliesOnce(in.next("unique"))
		}
		in.commit(m)
		require.False(t, in.applies(in.replayed("unique", in.requireAppliesOnce)))
	})
}

func TestOnceTellsJobsApart(t *testing.T) {
	onEach(t, func(t *testing.T, in *instance) {
		in.declare(bourse.Queue{Name: "Q"}, bourse.Exchange{Name: "x", Kind: bourse.Fanout},
			bourse.Binding{Exchange: "x", Queue: "q"}, bourse.Binding{Exchange: "x", Queue: "Q"})
		in.commit(bourse.Message{Exchange: "x"})
		in.run()
		in.requireAppliesOnce(in.next("Q"))
		d := in.next("q")
		in.requireAppliesOnce(d)

		d.ID = "" // the copy keeps the header
		_, err := in.b.Enqueue(t.Context(), "q", d.Message)
		require.NoError(t, err)
		in.requireAppliesOnce(in.next("q"))
		for _, id := range []string{"id", "ID", "id "} {
			in.requireAppliesOnce(delivery("q", id))
		}
		require.ErrorIs(t, in.box.Once(t.Context(), d, nil), bourse.ErrInvalid)
	})
}

func TestOnceForAUniqueJobFromElsewhere(t *testing.T) {
	onEach(t, func(t *testing.T, in *instance) {
		in.declare(bourse.Queue{Name: "unique", Dedup: bourse.Dedup{UntilDone: true}})
		enqueue := func(v string) {
			time.Sleep(time.Microsecond) // virtual time must pass between two runs
			_, err := unique.Enqueue(t.Context(), in.b, v)
			require.NoError(t, err)
		}
		for range 2 {
			enqueue("ann")
			d, err := in.b.Get(t.Context(), "unique")
			require.NoError(t, err)
			require.True(t, in.applies(d))
			require.NoError(t, d.Release(0))
			require.False(t, in.applies(in.next("unique")))
		}
		enqueue("ann")
		require.ErrorIs(t, in.box.Once(t.Context(), in.replayed("unique", func(*bourse.Delivery) {}), nil), bourse.ErrPrecondition)
		enqueue("bob")
		in.requireAppliesOnce(in.replayed("unique", func(*bourse.Delivery) {}))
	})
}

func TestAFailedOnceRecordsNothing(t *testing.T) {
	onEach(t, func(t *testing.T, in *instance) {
		d := delivery("q", "id")
		require.Equal(t, errPlanned, in.box.Once(t.Context(), d, func(*sql.Tx) error { return errPlanned }))
		require.Panics(t, func() { _ = in.box.Once(t.Context(), d, func(*sql.Tx) error { panic("planned") }) })
		in.requireAppliesOnce(d)
	})
}

func TestConcurrentDuplicatesApplyOnce(t *testing.T) {
	databases.Each(t, func(t *testing.T, d *databases.Database) {
		if dialectOf(d) == outbox.MySQL {
			d.DSN += "?clientFoundRows=true"
		}
		in := newInstance(t, d)
		in.db.SetMaxOpenConns(0)
		for _, id := range []string{"a", "b", "c"} {
			var calls atomic.Int64
			var handlers sync.WaitGroup
			for range 4 {
				handlers.Go(func() {
					assert.NoError(t, in.box.Once(t.Context(), delivery("q", id), func(*sql.Tx) error {
						calls.Add(1)
						return nil
					}))
				})
			}
			handlers.Wait()
			require.EqualValues(t, 1, calls.Load())
		}
	})
}

func TestOnceForgetsAfterRemember(t *testing.T) {
	onEach(t, func(t *testing.T, in *instance) {
		clock := brokertest.NewClock()
		in = in.with(openBroker(t, bourse.Options{Clock: clock}), outbox.Options{})
		require.True(t, in.applies(delivery("q", "old")))
		clock.Advance(2 * time.Second)
		require.True(t, in.applies(delivery("q", "young")))
		clock.Advance(outbox.DefaultRemember - time.Second)

		stop := in.with(in.b, outbox.Options{Remember: bourse.NoLimit}).lead()
		in.idle(time.Second)
		require.NoError(t, stop())
		require.False(t, in.applies(delivery("q", "old")))
		in.run()
		in.until("it is pruned", func() bool { return len(in.column("SELECT created FROM bourse_outbox_once")) < 2 })
		require.False(t, in.applies(delivery("q", "young")))
		require.True(t, in.applies(delivery("q", "old")))
	})
}
