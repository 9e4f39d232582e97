package clock

import (
	"time"

	"github.com/boursemq/bourse/internal/model"
)

// skewSamples holds the recent differences between the cluster time and Own. The caller guards it, with the lock of the first replica or of
// a client.
type skewSamples struct {
	since  model.Instant // when recent begins
	recent model.Instant // the highest difference since then
	before model.Instant // the highest in the window before

	roundTrips [2]model.Instant // the last two of NoteRoundTrip
}

// skewWindow is the length of a sampling window.
const skewWindow = model.Instant(10 * time.Second)

// Follow records the cluster time from a command that has just arrived. The command's latency can only lower a sample, so the true skew
// lies between the highest recent sample and that sample plus that latency. If adopt is set, the skew moves into that range.
// The latency can reach two round trips, since a command may wait for an fsync in progress before it gets its own.
//
// Following the samples alone would set the time back whenever the network or a disk stays slow. A delay that began at this node would
// then end early by the time of the others.
func (k *Keeper) Follow(at model.Instant, adopt bool) {
	now, h := k.Own(), &k.samples
	by := at - now
	switch {
	case h.since == 0 || now-h.since > 2*skewWindow:
		*h = skewSamples{now, by, by, h.roundTrips}
	case now-h.since > skewWindow:
		*h = skewSamples{now, by, h.recent, h.roundTrips}
	default:
		h.recent = max(h.recent, by)
	}
	least := max(h.recent, h.before)
	roundTrip := max(h.roundTrips[0], h.roundTrips[1])
	best := max(k.Skew(), least)
	if best > least+2*roundTrip {
		best = least + roundTrip
	}
	if adopt && !model.Near(best, k.Skew(), skewSlack) {
		k.SetSkew(best)
	}
}

// NoteRoundTrip records how long a command of this node took from its proposal until it was applied here. It needs the same lock as
// Follow. The previous round trip still counts, because the first quick one may come before the first sample that is on time again.
func (k *Keeper) NoteRoundTrip(took model.Instant) {
	k.samples.roundTrips = [2]model.Instant{max(took, 0), k.samples.roundTrips[0]}
}

// Adopt discards the samples and adopts the time of another server.
func (k *Keeper) Adopt(at model.Instant) {
	k.samples = skewSamples{}
	k.Follow(at, true)
}

// skewSlack is how far a node's time may differ from the cluster time, in addition to the latency of a command.
const skewSlack = 5 * time.Millisecond

// SetSkew sets the skew. That shifts Now, but leaves the wall-clock time TimeOf(Now) unchanged.
func (k *Keeper) SetSkew(to model.Instant) {
	k.set.Add(k.skew.Swap(int64(to)) - int64(to))
}

// Skew returns how far the cluster time is ahead of Own. It is 0 in a single process.
func (k *Keeper) Skew() model.Instant { return model.Instant(k.skew.Load()) }
