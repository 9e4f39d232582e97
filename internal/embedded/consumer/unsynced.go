package consumer

import (
	"slices"

	"github.com/boursemq/bourse/internal/logapi"
)

// In a single process the machine may deliver a message whose publish is written but not yet fsynced. Such a delivery enters the buffer
// like any other, so that it can be withdrawn, recalled and requeued. But it cannot be taken before it is durable, and neither can those
// behind it, since tags must ascend.

// unsyncedSet has the consumers whose buffers may hold such deliveries. The replica lock guards it. The zero value is ready for use.
type unsyncedSet struct {
	consumers []*Consumer // those whose replicaSide.newestUnsynced is not 0
}

// add records that c has been delivered the message at ref, which is not durable.
func (u *unsyncedSet) add(c *Consumer, ref logapi.Ref) {
	if c.inSet.newestUnsynced == 0 {
		u.consumers = append(u.consumers, c)
	}
	c.inSet.newestUnsynced = max(c.inSet.newestUnsynced, ref)
}

// release wakes the consumers, and forgets those whose deliveries all lie before the first command that is still unsynced.
func (u *unsyncedSet) release(unsynced logapi.Ref) {
	for _, c := range u.consumers {
		c.wake()
		if c.inSet.newestUnsynced < unsynced {
			c.inSet.newestUnsynced = 0
		}
	}
	u.consumers = slices.DeleteFunc(u.consumers, func(c *Consumer) bool { return c.inSet.newestUnsynced == 0 })
}

// ReleaseDurable wakes the consumers whose deliveries have waited for an fsync. The log calls it after one.
func (s *Set) ReleaseDurable() {
	s.state.Lock()
	defer s.state.Unlock()
	s.unsynced.release(s.log.Unsynced())
}

// takeableLocked returns how many deliveries at the head of the buffer can be taken now, up to limit. See also suspects.go.
func (c *Consumer) takeableLocked(limit int) int {
	next := c.buffer[c.first:]
	next = next[:min(limit, len(next))]
	if len(next) == 0 || !c.mayStart() {
		return 0
	}
	unsynced := c.log.Unsynced()
	for i := range next { // slices.IndexFunc would copy each delivery
		if next[i].Ref >= unsynced || next[i].Crashes != 0 {
			return i
		}
	}
	return len(next)
}

func (c *Consumer) canTakeLocked() bool { return c.takeableLocked(1) > 0 }
