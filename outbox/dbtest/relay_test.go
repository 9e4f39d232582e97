package dbtest_test

import (
	"database/sql"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/test/brokertest"
	"github.com/boursemq/bourse/outbox"
	"github.com/boursemq/bourse/outbox/dbtest/internal/databases"
)

// On MySQL, a statement that scans the table would wait for the open transaction's row.
func TestAnOpenTransactionStallsNothingAndIsNotMissed(t *testing.T) {
	onServers(t, func(t *testing.T, in *instance) {
		ctx := t.Context()
		in = in.with(in.b, outbox.Options{Remember: time.Millisecond})
		open, err := in.db.Begin()
		require.NoError(t, err)
		defer open.Rollback()
		require.NoError(t, in.box.Tx(open).Publish(ctx, job("q", "", "early")))
		_, err = in.box.Tx(open).First(ctx, delivery("q", "open"))
		require.NoError(t, err)
		in.lead()
		for _, n := range []int{1, 3, 40} {
			ms, _ := numbered(n, "q", "")
			in.commit(ms...)
			in.take("q", n)
			ms, _ = numbered(n, "later", "g")
			in.commit(ms...)
			in.settled(n)
			in.declare(bourse.Queue{Name: "later"})
			in.settled(0)
			require.NoError(t, in.b.Delete(ctx, bourse.Queue{Name: "later"}))
			for _, m := range ms {
				in.applies(delivery("q", string(m.Body)))
			}
			in.until("Once is pruned", func() bool { return len(in.column("SELECT created FROM bourse_outbox_once")) == 0 })
		}
		require.NoError(t, open.Commit())
		require.Equal(t, []string{"early"}, in.take("q", 1))
		require.Zero(t, in.log.count("WARN")-in.log.count("rows are held"), in.log)
	})
}

func TestLatencyAndIdleCost(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, in *instance) {
		in.lead()
		sub := brokertest.Consume(t, in.b, "q", 10)
		latency := func(commit func()) time.Duration {
			commit()
			began := time.Now()
			require.NoError(t, brokertest.Next(t, sub).Ack())
			return time.Since(began)
		}
		plainCommit := func(box *outbox.Box) func() {
			return func() {
				tx, err := in.db.Begin()
				require.NoError(t, err)
				require.NoError(t, box.Tx(tx).Publish(t.Context(), job("q", "", "")))
				require.NoError(t, tx.Commit())
			}
		}
		other := in.with(in.b, outbox.Options{})
		time.Sleep(time.Second + 3*time.Millisecond)
		require.Zero(t, latency(func() { in.commit(job("q", "", "")) }), "Transact")
		time.Sleep(time.Second)
		require.LessOrEqual(t, latency(plainCommit(in.box)), 250*time.Microsecond, "a plain commit")
		time.Sleep(2200 * time.Microsecond)
		require.Zero(t, latency(func() { in.commit(job("q", "", "")) }), "Transact, just after a look that has found nothing")
		time.Sleep(time.Second)
		require.LessOrEqual(t, latency(plainCommit(other.box)), outbox.DefaultPoll, "another instance")
		time.Sleep(4 * time.Millisecond)
		require.LessOrEqual(t, latency(plainCommit(other.box)), 2*time.Millisecond, "another instance, under load")

		time.Sleep(time.Second)
		looks := in.tap.counter(readsNew)
		time.Sleep(time.Second)
		require.InDelta(t, 10, looks.Swap(0), 1, "looks of an idle relay")
		for range 100 {
			in.commit(job("q", "", ""))
			time.Sleep(100 * time.Microsecond)
		}
		require.LessOrEqual(t, looks.Load(), int64(11), "looks in 10 ms of load")
	})
}

func TestAFailingDeleteRepeatsNoJob(t *testing.T) {
	onEach(t, func(t *testing.T, in *instance) {
		var tries atomic.Int64
		in.tap.on(deletes, func() error {
			tries.Add(1)
			return errPlanned
		})
		in.commit(job("q", "", "a"))
		stop := in.run()
		in.until("several tries", func() bool { return tries.Load() > 4 })
		in.tap.off()
		require.NoError(t, stop())
		require.Equal(t, outbox.Stats{}, in.stats())
		require.Equal(t, 1, in.enqueued("q"))
	})
}

// After a restore, or on SQLite, a new row can get the number of a row that a relay is about to delete.
func TestAStaleRelayDeletesNoOtherRow(t *testing.T) {
	onEach(t, func(t *testing.T, in *instance) {
		in.commit(job("q", "", "a"), job("q", "", "b"))
		var id, message []byte
		require.NoError(t, in.db.QueryRow("SELECT id, message FROM bourse_outbox WHERE seq = 2").Scan(&id, &message))
		in.exec("DELETE FROM bourse_outbox WHERE seq = 2")
		in.tap.on(deletes, func() error { return errPlanned })
		in.run()
		require.Equal(t, []string{"a"}, in.take("q", 1))
		in.exec("UPDATE bourse_outbox SET id = ?, message = ?", id, message)
		in.tap.off()
		in.settled(0)
		require.Equal(t, []string{"b"}, brokertest.Drain(t, in.b, "q"))
	})
}

// The query for new rows stands for a suspended process: it returns just after the lease has expired.
func TestARelayPublishesNothingAfterItsLease(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, in *instance) {
		in.commit(job("q", "", "a"))
		var reading atomic.Bool
		hook := func(statement string) error {
			if strings.Contains(statement, readsNew) && !reading.Swap(true) {
				time.Sleep(outbox.DefaultLease + time.Millisecond)
			} else if reading.Load() {
				return errPlanned // no renewal succeeds
			}
			return nil
		}
		in.tap.hook.Store(&hook)
		in.run()
		time.Sleep(2 * outbox.DefaultLease)
		require.True(t, reading.Load())
		require.Zero(t, in.enqueued("q"))
		in.tap.off()
		require.Equal(t, []string{"a"}, in.take("q", 1))
	})
}

func TestOneRelayIsActiveAndHandsOver(t *testing.T) {
	onEach(t, func(t *testing.T, in *instance) {
		first := in.with(in.b, outbox.Options{Lease: time.Hour, ShareTable: true})
		stop := first.lead()
		require.ErrorIs(t, first.box.Run(t.Context()), bourse.ErrInUse)
		other := openBroker(t, bourse.Options{}, bourse.Queue{Name: "q"})
		second := in.with(other, outbox.Options{Lease: 500 * time.Millisecond, ShareTable: true})
		second.run()
		second.commit(job("q", "", "a"))
		in.settled(0)
		in.idle(2 * time.Second)
		require.False(t, second.stats().Active, "the holder's Lease counts")
		require.Equal(t, 1, first.enqueued("q"))

		require.NoError(t, stop())
		require.False(t, first.stats().Active)
		first.commit(job("q", "", "b"))
		require.Equal(t, []string{"b"}, second.take("q", 1))
	})
}

func TestAStandbyWaitsOneLeaseForADeadRelay(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, in *instance) {
		stop := in.lead()
		standby := in.with(in.b, outbox.Options{})
		standby.run()
		time.Sleep(2*outbox.DefaultLease + time.Millisecond)
		require.False(t, standby.stats().Active)
		in.tap.on("holder = ''", func() error { return errPlanned })
		require.NoError(t, stop())
		time.Sleep(outbox.DefaultLease * 3 / 4)
		require.False(t, standby.stats().Active)
		time.Sleep(outbox.DefaultLease * 2 / 5)
		require.True(t, standby.stats().Active)
	})
}

func TestARelayThatCannotRenewStops(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, in *instance) {
		in.lead()
		in.tap.on("_lease", func() error { return errPlanned })
		time.Sleep(outbox.DefaultLease)
		synctest.Wait()
		require.False(t, in.stats().Active)
		in.commit(job("q", "", "a"))
		time.Sleep(time.Second)
		require.Zero(t, in.enqueued("q"))
		in.tap.off()
		in.next("q")
	})
}

func TestARelayWithoutItsBrokerHandsOver(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, in *instance) {
		far := openBroker(t, bourse.Options{}, bourse.Queue{Name: "q"})
		client := clientOf(t, far)
		cut := in.with(client, outbox.Options{})
		cut.lead()
		cut.commit(job("q", "g", "remote"))
		require.Equal(t, []string{"remote"}, cut.take("q", 1))
		in.settled(0)
		require.NoError(t, far.Close())
		cut.commit(job("q", "g", "a"))
		time.Sleep(2 * outbox.DefaultLease)
		require.True(t, cut.stats().Active, "nobody else wants the lease")
		require.Zero(t, cut.stats().Held)
		in.with(in.b, outbox.Options{ShareTable: true}).run()
		require.Equal(t, []string{"a"}, in.take("q", 1))
		time.Sleep(2 * outbox.DefaultLease)
		require.False(t, cut.stats().Active)
	})
}

func TestRunEndsWithItsBrokerOrDatabase(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, in *instance) {
		disk := brokertest.NewSlowDisk()
		failing := in.with(openBroker(t, bourse.Options{Engine: brokertest.OnFS(t, disk)}, bourse.Queue{Name: "q"}), outbox.Options{})
		disk.Hang()
		failing.commit(job("q", "", "a"))
		in = in.with(in.b, outbox.Options{ShareTable: true})
		time.AfterFunc(time.Second, func() { disk.Resume(errPlanned) })
		require.ErrorIs(t, failing.box.Run(t.Context()), bourse.ErrStorage)
		require.Equal(t, 1, failing.log.count("does not run"))
		require.Equal(t, 1, in.stats().Rows, "the broker has not confirmed it")

		time.AfterFunc(time.Second, func() { _ = in.b.Close() })
		require.ErrorIs(t, in.box.Run(t.Context()), bourse.ErrClosed)
		require.Zero(t, in.stats().Rows, "the failed relay has released its lease")
		require.ErrorIs(t, in.box.Run(t.Context()), bourse.ErrClosed)

		time.AfterFunc(time.Second, func() { _ = in.db.Close() })
		require.ErrorContains(t, in.with(openBroker(t, bourse.Options{}), outbox.Options{}).box.Run(t.Context()), "database is closed")
	})
}

func TestALongOutageCostsLittle(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, in *instance) {
		in.lead()
		var tries atomic.Int64
		in.tap.on(anything, func() error {
			tries.Add(1)
			return errPlanned
		})
		time.Sleep(20 * time.Minute)
		require.Less(t, tries.Load(), int64(1300))
		require.Equal(t, 4, in.log.count("relay fails"))
		in.tap.off()
		in.commit(job("q", "", "a"))
		in.next("q")
	})
}

// Like lib/pq on a half-open connection, the statement ignores its context.
func TestAStatementThatHangsIsAbandoned(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, in *instance) {
		in.db.SetMaxOpenConns(2)
		var hung atomic.Bool
		in.tap.on(readsNew, func() error {
			if hung.CompareAndSwap(false, true) {
				<-t.Context().Done()
			}
			return nil
		})
		in.commit(job("q", "", "a"))
		in.run()
		in.next("q")
	})
}

func TestAConnectionThatHasBecomeReadOnlyIsReplaced(t *testing.T) {
	onServers(t, func(t *testing.T, in *instance) {
		in.db.SetMaxOpenConns(1)
		in.commit(job("q", "", "a"))
		if dialectOf(in.data) == outbox.Postgres {
			in.exec("SET default_transaction_read_only = on")
		} else {
			in.exec("SET SESSION TRANSACTION READ ONLY")
		}
		in.run()
		in.settled(0)
		require.Equal(t, 1, in.enqueued("q"))
	})
}

// A transaction that stays open makes the query slow, since the database keeps the deleted rows for it.
func TestBatchesGrowWhenTheQueryIsSlow(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, in *instance) {
		ms, _ := numbered(3*255+1, "q", "")
		in.commit(ms...)
		in.tap.on(readsNew, func() error {
			time.Sleep(50 * time.Millisecond)
			return nil
		})
		in.run()
		time.Sleep(110 * time.Millisecond)
		require.Equal(t, len(ms), in.enqueued("q"))
	})
}

func TestSQLiteIsBusy(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, in *instance) {
		impatient := *in.data
		impatient.DSN, _, _ = strings.Cut(impatient.DSN, "?")
		relay := *in
		relay.db = impatient.Open(t)
		relay.with(in.b, outbox.Options{}).lead()
		time.Sleep(time.Second + time.Millisecond)
		in.commit(job("q", "", "a"))
		tx, err := in.db.Begin()
		require.NoError(t, err)
		require.NoError(t, in.box.Tx(tx).Publish(t.Context(), job("q", "", "b")))
		time.Sleep(3 * outbox.DefaultLease)
		require.NoError(t, tx.Commit())
		in.settled(0)
		require.Equal(t, []string{"a", "b"}, brokertest.Drain(t, in.b, "q"))
	})
}

func TestUnsafeSettingsOfMySQL(t *testing.T) {
	databases.Each(t, func(t *testing.T, d *databases.Database) {
		if d.Name != "mysql" {
			t.Skip("these are settings of MySQL")
		}
		in := newInstance(t, d)
		for _, setting := range []string{"autocommit=0", "transaction_isolation='READ-UNCOMMITTED'"} {
			db, err := sql.Open(d.Driver, d.DSN+"?"+setting)
			require.NoError(t, err)
			defer db.Close()
			in.db = db
			require.ErrorIs(t, in.with(in.b, outbox.Options{}).box.Run(t.Context()), bourse.ErrInvalid)
		}
	})
}

func TestUnansweredQueriesAreNoEmptyBroker(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, in *instance) {
		b, outage := brokertest.WithOutage(clientOf(t, in.b))
		outage.Topology.Store(true)
		cut := in.with(b, outbox.Options{})
		cut.commit(bourse.Message{RoutingKey: "q", ID: "own", Body: []byte("a")})
		cut.run()
		time.Sleep(2 * time.Minute)
		require.Zero(t, cut.stats().Held, "the queue exists")
		require.Contains(t, cut.log.String(), brokertest.ErrUnanswered.Error())
		outage.Topology.Store(false)
		require.Equal(t, []string{"a"}, in.take("q", 1))
	})
}
