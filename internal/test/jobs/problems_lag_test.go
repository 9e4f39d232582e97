package jobs

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
)

const days3 = 72 * time.Hour

func (f *fixture) get() *bourse.Delivery {
	d, err := f.b.Get(f.Context(), "q")
	require.NoError(f, err)
	return d
}

func TestLagOfADelayedJob(t *testing.T) {
	sharded := jobs
	sharded.Shards = 2
	for name, c := range map[string]struct {
		queue     bourse.Queue
		transient bool
	}{"plain": {queue: jobs}, "shards": {queue: sharded}, "overlay": {jobs, true}} {
		t.Run(name, func(t *testing.T) {
			withFixture(t, c.queue, func(f *fixture) {
				f.send(4, bourse.Message{Delay: days3, Transient: c.transient})
				require.Zero(f, f.stats().Retrying)
				elapse(days3 + time.Second)
				require.Equal(f, days3+time.Second, f.stats().Oldest)
				require.Equal(f, time.Second, f.stats().Lag)
			})
		})
	}
}

func TestLagOfARetry(t *testing.T) {
	atTail := jobs
	atTail.Retry.AtTail = true
	for _, q := range []bourse.Queue{jobs, atTail} {
		withFixture(t, q, func(f *fixture) {
			f.send(1, good)
			require.NoError(f, f.get().NackAfter(days3))
			require.Equal(f, 1, f.stats().Retrying)
			elapse(days3 + time.Second)
			require.Zero(f, f.stats().Retrying)
			require.Equal(f, time.Second, f.stats().Lag)
			elapse(time.Hour)
			require.Equal(f, time.Hour+time.Second, f.stats().Lag)
			f.restart()
			elapse(time.Minute)
			require.LessOrEqual(f, f.stats().Lag, time.Hour+61*time.Second)
			require.GreaterOrEqual(f, f.stats().Lag, time.Minute)
		})
	}
}

func TestLagOfMoreRetriesThanAreRemembered(t *testing.T) {
	withFixture(t, bourse.Queue{Name: "q", Transient: true}, func(f *fixture) {
		f.send(1100, good)
		for i := range 1100 {
			require.NoError(f, f.get().NackAfter(days3-time.Duration(i)*time.Millisecond)) // the first is due last
		}
		elapse(days3 + time.Second)
		require.Equal(f, time.Second, f.stats().Lag)
	})
}

func TestLagIsNotHidden(t *testing.T) {
	for name, first := range map[string]bourse.Message{
		"by a delayed job": {Delay: time.Hour}, "by a priority": {Delay: time.Hour, Priority: 1},
	} {
		t.Run(name, func(t *testing.T) {
			withFixture(t, bourse.Queue{Name: "q", Priorities: 2}, func(f *fixture) {
				f.send(1, first)
				elapse(40 * time.Minute)
				f.send(1, good)
				elapse(21 * time.Minute)
				require.Equal(f, 21*time.Minute, f.stats().Lag)
			})
		})
	}
}
