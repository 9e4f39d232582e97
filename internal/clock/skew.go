package clock

import (
	"time"

	"github.com/boursemq/bourse/internal/machine"
)

// heard is what a node has heard of the time of its cluster. It is guarded by the shard.mu of the catalogue.
type heard struct {
	since  machine.Instant // when recent begins
	recent machine.Instant // the highest difference to the own clock since then
	before machine.Instant // and in the time before that
}

// hearing is how long a difference counts.
const hearing = machine.Instant(10 * time.Second)

// Follow is told the time of the cluster, as a command has just brought it. A command takes a moment, never less than
// none. So the highest of some differences is the one that is closest to the truth. With adopt the broker's time becomes
// that of the cluster, as far as that is known.
func (k *Keeper) Follow(at machine.Instant, adopt bool) {
	now, h := k.Own(), &k.heard
	by := at - now
	switch {
	case h.since == 0 || now-h.since > 2*hearing:
		*h = heard{now, by, by}
	case now-h.since > hearing:
		*h = heard{now, by, h.recent}
	default:
		h.recent = max(h.recent, by)
	}
	if best := max(h.recent, h.before); adopt && !machine.Near(best, k.Skew(), skewSlack) {
		k.SetSkew(best)
	}
}

// skewSlack is by how much the time of a node may differ from that of its cluster, beside the time that a command takes.
const skewSlack = 5 * time.Millisecond

func (k *Keeper) SetSkew(to machine.Instant) {
	k.set.Add(k.skew.Swap(int64(to)) - int64(to)) // what the clock shows is as before
}

// Skew is how far the time of the cluster is ahead of Own. It is 0 in a single process.
func (k *Keeper) Skew() machine.Instant { return machine.Instant(k.skew.Load()) }
