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
	alone, wait := g.Enter(first, 4, 0)
	require.True(t, alone)
	require.Zero(t, wait)
	_, wait = g.Enter(second, 2, model.Instant(time.Second))
	require.Equal(t, 9*time.Second, wait)

	g.Leave(func(d Delivery) bool { return d == first })
	require.True(t, second.woken)
	require.False(t, g.InUse())
	alone, _ = g.Enter(second, 2, model.Instant(time.Second))
	require.True(t, alone)
	require.False(t, first.shared)
}

func TestALongSuspectIsJoined(t *testing.T) {
	var g Gate
	long, other := new(delivery), new(delivery)
	g.Enter(long, model.MaxMaxCrashes, 0)
	alone, wait := g.Enter(other, 2, model.Instant(24*time.Hour))
	require.False(t, alone)
	require.Zero(t, wait)
	require.True(t, long.shared)
}

func TestADeliveryThatHasEndedHoldsUpNobody(t *testing.T) {
	var g Gate
	g.Enter(&delivery{over: true}, 9, 0)
	alone, _ := g.Enter(new(delivery), 2, 0)
	require.True(t, alone)
}
