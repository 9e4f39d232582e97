package api_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/test/brokertest"
	"github.com/boursemq/bourse/storage"
)

// Goal: a rescheduled job runs at its new time and at no other, also after a restart. Method: a TestClock. The reference model of package
// machine tries the command with all settings, and internal/test/jobtest on all backends.

// restartable is a broker on a simulated disk.
type restartable struct {
	*bourse.Broker
	t        *testing.T
	clock    *bourse.TestClock
	fs       *storage.MemFS
	declared []bourse.Declaration // at each start
	crashes  bool
}

// overRestarts runs a test twice: with restarts from a checkpoint, and with crashes, after which the log is replayed.
func overRestarts(t *testing.T, test func(*testing.T, *restartable), ds ...bourse.Declaration) {
	for name, crashes := range map[string]bool{"close": false, "crash": true} {
		t.Run(name, func(t *testing.T) {
			b := &restartable{t: t, clock: newClock(), fs: new(storage.MemFS), declared: ds, crashes: crashes}
			b.start()
			test(t, b)
		})
	}
}

func (b *restartable) start() {
	b.Broker = open(b.t, bourse.Options{Clock: b.clock, Engine: brokertest.OnFS(b.t, b.fs)}, b.declared...)
	b.pass(0)
}

func (b *restartable) restartAfter(downtime time.Duration) {
	if b.crashes {
		b.fs = brokertest.Crashed(b.fs)
	}
	require.NoError(b.t, b.Close())
	brokertest.Skip(b.clock, downtime)
	b.start()
}

func (b *restartable) pass(d time.Duration) {
	barrier(b.t, b.Broker, b.clock) // for the acks of a remote client
	b.clock.Advance(d)
}

func TestSemanticsRescheduleKeepsTheDedupWindow(t *testing.T) {
	overRestarts(t, func(t *testing.T, b *restartable) {
		m := bourse.Message{ID: "reminder", Delay: time.Hour, TTL: time.Minute, Body: []byte("first")}
		duplicate := func() bool {
			s, err := b.Submit(ctx, "q", m)
			require.NoError(t, err)
			return s.Duplicate
		}
		require.False(t, duplicate())
		b.pass(30 * time.Minute)
		require.NoError(t, b.Reschedule(ctx, "q", m.ID, b.clock.Now().Add(2*time.Hour)))
		b.restartAfter(time.Hour)
		require.True(t, duplicate())
		b.pass(time.Hour - time.Second)
		require.Empty(t, brokertest.Drain(t, b.Broker, "q"))
		b.pass(time.Second)
		require.Equal(t, []string{"first"}, brokertest.Drain(t, b.Broker, "q"))
		b.pass(30 * time.Minute)
		require.False(t, duplicate())
	}, bourse.Queue{Name: "q", Dedup: bourse.Dedup{Window: 3 * time.Hour}})
}

func TestSemanticsRescheduleOfARetry(t *testing.T) {
	overRestarts(t, func(t *testing.T, b *restartable) {
		for _, id := range []string{"failing", "next"} {
			require.NoError(t, b.Publish(ctx, bourse.Message{RoutingKey: "q", ID: id, GroupID: "tenant", Body: []byte(id)}))
		}
		d, err := b.Get(ctx, "q")
		require.NoError(t, err)
		require.NoError(t, d.NackAfter(time.Minute))
		require.NoError(t, b.Reschedule(ctx, "q", "failing", b.clock.Now().Add(48*time.Hour)))
		b.restartAfter(10 * time.Minute)
		require.Equal(t, []string{"next"}, brokertest.Drain(t, b.Broker, "q"), "the group is free")
		b.pass(48 * time.Hour)
		d, err = b.Get(ctx, "q")
		require.NoError(t, err, "the TTL starts at the new time")
		require.Equal(t, []any{"failing", 1}, []any{d.ID, d.Failures})
	}, bourse.Queue{Name: "q", TTL: time.Hour})
}
