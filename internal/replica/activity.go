package replica

import (
	"sync/atomic"

	"github.com/boursemq/bourse/internal/machine"
	"github.com/boursemq/bourse/internal/meter"
)

// meters has the figures of backend.Activity. Machines count by themselves; their counts are moved here on request, and before they close.
type meters struct {
	Confirms meter.Stopwatch
	Failed   atomic.Uint64
	Queues   meter.Queues
}

// collectAtOnce is how many queues collect looks at while it holds the lock.
const collectAtOnce = 64

// Collect moves what the machine has counted to the meters. If queues are deleted meanwhile it may pass over another one,
// whose figures come the next time.
func (s *Replica) Collect() {
	for from, more := 0, true; more; from += collectAtOnce {
		s.mu.Lock()
		more = from+collectAtOnce < len(s.m.Order)
		s.collectLocked(s.m.Order[min(from, len(s.m.Order)):min(from+collectAtOnce, len(s.m.Order))])
		s.mu.Unlock()
	}
}

// collectLocked is collect for some queues, and for those that were deleted.
func (s *Replica) collectLocked(queues []*machine.Queue) {
	if s.metered {
		s.env.Meters.Queues.Collect(s.env.Routes.Load(), s.m, queues)
	}
}

// meterFromLocked begins to count unless the log is still replayed. cmd is nil when the log has just been opened.
func (s *Replica) meterFromLocked(cmd []byte) {
	if s.env.Mode.IsNew(cmd) {
		s.metered = true
		s.m.ForgetActivity()
	}
}
