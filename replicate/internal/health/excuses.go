package health

import (
	"cmp"
	"time"

	"github.com/boursemq/bourse/replicate/internal/membership"
)

// excusedFor is how long the absence of a member that has stopped in good order is no problem. It is enough for a restart, and for the
// cluster to drop or replace a member that does not come back.
const excusedFor = time.Minute

// Excuses tracks the members whose absence is no problem yet. Its zero value is ready for use, by one goroutine.
type Excuses struct{ since map[uint64]time.Time }

// Update returns the members that are excused now.
func (e *Excuses) Update(members []Member, now time.Time) map[uint64]bool {
	since, excused := map[uint64]time.Time{}, map[uint64]bool{}
	for _, m := range members {
		if m.Shutdown != membership.NoShutdown || m.shutdownRecorded {
			since[m.Node] = cmp.Or(e.since[m.Node], now)
			excused[m.Node] = now.Sub(since[m.Node]) < excusedFor
		}
	}
	e.since = since
	return excused
}
