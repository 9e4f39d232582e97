package diskhealth

import (
	"errors"
	"runtime"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
	"weak"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse/engine"
)

func pass(d time.Duration) {
	time.Sleep(d)
	synctest.Wait()
}

func TestOneCallHangsWhileOthersEnd(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := New(nil)
		stuck := m.Begin()
		for range HungAfter / time.Second {
			m.Begin().End(0)
			pass(time.Second)
		}
		require.Equal(t, OK, m.Status().State)
		pass(time.Second)
		require.Equal(t, Status{State: Hung, Cause: "a read, write or fsync has not returned for 20s"}, m.Status())
		release := make(chan struct{})
		require.ErrorIs(t, m.UnlessHung(func() error { <-release; return nil }), engine.ErrStorage)
		close(release)

		stuck.End(0)
		require.Equal(t, OK, m.Status().State)
		require.NoError(t, m.UnlessHung(func() error { pass(time.Minute); return nil }))
		require.Nil(t, m.timer, "a disk at rest needs none")
	})
}

func TestCallsThatOverlapDoNotHang(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := New(nil)
		last := m.Begin()
		for range 10 {
			next := m.Begin()
			last.End(0)
			last = next
			pass(HungAfter / 2)
			require.Equal(t, OK, m.Status().State)
		}
		last.End(0)
	})
}

func TestABadSectorIsNoBadDisk(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := New(nil)
		var broken atomic.Bool
		m.SetProbe(func() error {
			if broken.Load() {
				return errors.New("no probe")
			}
			return nil
		})
		m.ReadFailed(errors.New("no sector"))
		pass(errorsLast)
		require.Equal(t, Status{State: ReadErrors, Cause: "no sector"}, m.Status())
		pass(2 * tick)
		require.Equal(t, OK, m.Status().State)

		broken.Store(true)
		m.ReadFailed(errors.New("no sector"))
		pass(10 * errorsLast) // nothing reads from a broker that is not ready
		require.Equal(t, Status{State: Failing, Cause: "no probe"}, m.Status())
		broken.Store(false)
		pass(2 * tick)
		require.Equal(t, OK, m.Status().State)
	})
}

func TestLoadIsNoSlowness(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := New(nil)
		fsyncs := func(n, bytes int, takes time.Duration) time.Duration {
			for range n {
				m.Begin().End(bytes)
				require.NoError(t, m.Fsync(func() error { time.Sleep(takes); return nil }))
			}
			_, usual := m.Fsyncs()
			return usual
		}
		require.Zero(t, fsyncs(enoughFsyncs-1, 0, time.Second), "too few are known")
		require.Equal(t, time.Nanosecond, fsyncs(recentFsyncs, 4<<20, 50*time.Millisecond), "large batches")
		require.Equal(t, time.Nanosecond, fsyncs(ignoredStalls, 0, time.Second), "a few stalls")
		require.Equal(t, 100*time.Millisecond, fsyncs(3, 0, time.Second), "frequent stalls")
	})
}

// A meter refers to its log, and so to the whole broker. Its last timer must not keep them in memory after Close.
func TestTimerDoesNotKeepTheMeter(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := New(nil)
		m.Begin().End(0)
		meter := weak.Make(m)
		runtime.GC()
		require.Nil(t, meter.Value())
	})
}
