package dbtest_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/test/testenv"
	"github.com/boursemq/bourse/outbox"
)

// The tests of package admin begin where this one ends.
func TestTheBrokerHasTheMetricsWithoutARelay(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, in *instance) {
		in = in.with(openBroker(t, bourse.Options{}), outbox.Options{})
		in.commit(job("q", "", "a"))
		time.Sleep(time.Minute)
		in.commit(job("q", "", "b"))
		read := backend.PartsOf(in.b).Outboxes.All()[0].Read
		s, _ := read(t.Context())
		require.Equal(t, backend.OutboxStats{Table: "bourse_outbox", Up: true, Rows: 2, Oldest: time.Minute}, s)
		in.lead()
		in.settled(2)
		s, _ = read(t.Context())
		require.True(t, s.Active && s.Held == 2 && s.Oldest >= time.Minute, s)
		in.tap.on("COUNT", func() error { return errPlanned })
		s, ok := read(t.Context())
		require.True(t, ok && !s.Up, s)
	})
}

// It logs what a job for another queue and Stats take beside the held rows. They are copies of one held row.
func TestAMillionHeldRows(t *testing.T) {
	testenv.OnlyLong(t)
	onServers(t, func(t *testing.T, in *instance) {
		measure := func() {
			began := time.Now()
			for range 100 {
				in.commit(job("q", "other", ""))
				in.next("q")
			}
			jobs := time.Since(began) / 100
			began = time.Now()
			s := in.stats()
			t.Logf("Held is %d: a job takes %v, and Stats %v", s.Held, jobs, time.Since(began))
		}
		in.lead()
		in.commit(job("later", "g", ""))
		in.settled(1)
		measure()
		const columns = "id, hold, place, lane, created, size, destination, group_id, reason, message"
		for range 20 {
			in.exec("INSERT INTO bourse_outbox (" + columns + ") SELECT " + columns + " FROM bourse_outbox")
		}
		measure()
		if dialectOf(in.data) == outbox.Postgres {
			in.exec("ANALYZE bourse_outbox")
		} else {
			in.exec("ANALYZE TABLE bourse_outbox")
		}
		measure()
		require.Equal(t, outbox.MaxCounted, in.stats().Held)
		in.declare(bourse.Queue{Name: "later"})
		in.until("the drain begins", func() bool { return in.enqueued("later") > 0 })
		began := time.Now()
		measure()
		t.Logf("%d rows drained in %v", in.enqueued("later"), time.Since(began))
	})
}
