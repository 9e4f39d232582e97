package replicaset

import (
	"time"

	"github.com/boursemq/bourse/internal/model"
)

// The leader of each group tells its machine the time of day, which Message.DeliverAt and Schedule.Cron follow. In a cluster that is the
// time on which a majority of the wall clocks agrees. Without such a majority the time of day in the metadata group stays in force, and
// advances with the cluster time.

const (
	// ownClockWithin is how close to the majority a leader's own clock must be to count. It is more exact than a reading over the network.
	ownClockWithin = time.Second
	// heldWithin is the same for the time of day in the metadata group, so that the noise of the readings changes nothing. It is larger
	// than ownClockWithin, or a clock at that limit would make the time jump back and forth.
	heldWithin = ownClockWithin * 3 / 2
)

func (m *clusterNode) WallCorrection() model.Instant {
	own := m.env.Clock.Correction()
	lead, agreed := m.clocks.Lead()
	if !m.anyNode.Load() { // the metadata group has no time of day for all nodes yet
		return corrected(own, lead)
	}
	held := m.set.First.State.Offset() + m.set.First.State.Ahead()
	if !agreed || !model.Near(lead, 0, ownClockWithin) && model.Near(own+lead, held, heldWithin) {
		return held
	}
	return corrected(own, lead)
}

// corrected returns the correction of a clock that is ahead of this node's by lead. own is the correction of this node's clock.
func corrected(own, lead model.Instant) model.Instant {
	if model.Near(lead, 0, ownClockWithin) {
		return own
	}
	return own + lead
}
