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
}

// skewWindow is the length of a sampling window.
const skewWindow = model.Instant(10 * time.Second)

// Follow records the cluster time from a command that has just arrived. The command's latency can only lower a sample, so the highest
// recent sample is the best estimate. If adopt is set, that estimate becomes the skew.
func (k *Keeper) Follow(at model.Instant, adopt bool) {
	now, h := k.Own(), &k.samples
	by := at - now
	switch {
	case h.since == 0 || now-h.since > 2*skewWindow:
		*h = skewSamples{now, by, by}
	case now-h.since > skewWindow:
		*h = skewSamples{now, by, h.recent}
	default:
		h.recent = max(h.recent, by)
	}
	if best := max(h.recent, h.before); adopt && !model.Near(best, k.Skew(), skewSlack) {
		k.SetSkew(best)
	}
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
