package suspect

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse/internal/model"
)

// Goal: one suspect runs at a time, for a time that grows with its crashes, and none counts as alone beside another.

type delivery struct{ over, shared, woken bool }

func (d *delivery) Over() bool { return d.over }
func (d *delivery) Share()     { d.shared = true }
func (d *delivery) Wake()      { d.woken = true }

func TestASuspectWaitsForTheOneThatRuns(t *testing.T) {
	var g Gate
	first, second := new(delivery), new(delivery)
	require.Equal(t, Admission{Alone: true}, g.Enter(first, Case{Crashes: 4}, 0))
	require.Equal(t, Admission{Wait: 9 * time.Second}, g.Enter(second, Case{Crashes: 5}, model.Instant(time.Second)))

	g.Leave(func(d Delivery) bool { return d == first })
	require.True(t, second.woken)
	require.False(t, g.InUse())
	require.Equal(t, Admission{Alone: true}, g.Enter(second, Case{Crashes: 5}, model.Instant(time.Second)))
	require.False(t, first.shared)
}

func TestALongSuspectIsJoined(t *testing.T) {
	var g Gate
	long := new(delivery)
	g.Enter(long, Case{Crashes: model.MaxMaxCrashes}, 0)
	require.Equal(t, Admission{Wait: 24 * time.Hour}, g.Enter(new(delivery), Case{Crashes: model.MaxMaxCrashes}, 0))
	require.False(t, long.shared)
	require.Equal(t, Admission{}, g.Enter(new(delivery), Case{Crashes: 2}, model.Instant(100*time.Millisecond)))
	require.True(t, long.shared)
}

func TestASuspectIsAloneBesideALongRunningJobForAWhile(t *testing.T) {
	var g Gate
	longRunning := new(delivery)
	g.Enter(longRunning, Case{Crashes: 5}, 0)
	got := g.Enter(new(delivery), Case{Crashes: 5}, model.Instant(5*time.Hour))
	require.Equal(t, Admission{Alone: true, AloneFor: 3 * time.Minute}, got)
	require.True(t, longRunning.shared)
}

func TestADeliveryThatHasEndedHoldsUpNobody(t *testing.T) {
	var g Gate
	g.Enter(&delivery{over: true}, Case{Crashes: 9}, 0)
	require.Equal(t, Admission{Alone: true}, g.Enter(new(delivery), Case{Crashes: 9}, 0))
}
