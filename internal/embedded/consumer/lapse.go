package consumer

import (
	"sync/atomic"

	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/embedded/commandlog"
	"github.com/boursemq/bourse/internal/machine"
)

// When the lease of a node lapses, its session may or may not have ended. A consumer with a backend.Outlasting listener waits to find out.
// Any other ends at once, and leaves its queue if the session goes on. It does not leave before, because its queue would then count as
// unused during the outage, and could expire.

// outageState is what a consumer needs to outlast the lapse of its node's lease.
type outageState struct {
	outlasts bool        // fixed
	lapsed   atomic.Bool // Take returns nothing
	expelled atomic.Bool // the consumer has ended although its session may go on

	// held counts the deliveries that the program has read and not settled, if outlasts is set. Without a quorum the queue cannot tell. The
	// count stays too high after a missed deadline or an AckUpTo that leaves some, which only makes a Drain wait for the queue.
	held     atomic.Int64
	lastRead atomic.Uint64 // a tag
}

// Lapse is called when the lease of this node has lapsed.
func (s *Set) Lapse() {
	s.state.Lock()
	defer s.state.Unlock()
	for id, c := range s.byID {
		switch {
		case !id.OfNode():
		case c.outage.outlasts && c.inSet.attach == attachDone:
			c.outage.lapsed.Store(true)
		default:
			s.expelLocked(c, backend.ErrSessionLost)
			s.expelled = append(s.expelled, c)
		}
	}
	s.NotifyDrainedLocked()
}

// Resume is called when the session has survived a lapse.
func (s *Set) Resume() {
	expelled, proxied := s.resumeOutlasting()
	for _, c := range expelled {
		c.leaveExpelled()
	}
	// A proxy that has found its host during the lapse has a feed for no session, and asks for another only with its next command.
	if proxied {
		_ = s.log.PostAs(commandlog.LazilyEvenIfFull, machine.AppendTick) // an error means that the log is closed
	}
}

// resumeOutlasting returns the consumers that have ended with the lapse, and whether others go on at a proxy.
func (s *Set) resumeOutlasting() (expelled []*Consumer, proxied bool) {
	s.state.Lock()
	defer s.state.Unlock()
	expelled = s.expelled
	s.expelled = nil
	for _, c := range s.byID {
		if !c.outage.lapsed.Swap(false) {
			continue
		}
		proxied = s.state.IsProxy()
		c.wake()
		if c.paused.Load() { // its Pause could not wait for the deliveries that were on their way
			s.state.Go(func() { // ends with the answer, or with the session
				_, _ = c.log.Call(c.session(), commandlog.LazilyEvenIfFull, machine.AppendTick)
				c.RequeueBuffered()
			})
		}
	}
	return expelled, proxied
}

// Lapsed reports whether c waits to find out if its session has survived.
func (c *Consumer) Lapsed() bool { return c.outage.lapsed.Load() && c.Err() == nil }

// expelLocked ends a consumer whose session may go on, so that leaveExpelled must follow. Its attach command may be proposed at this
// moment, and it then leaves again after the answer.
func (s *Set) expelLocked(c *Consumer, why error) {
	c.outage.expelled.Store(true)
	s.endLocked(c, why)
	if c.inSet.attach != attachDone {
		c.inSet.attach = attachExpelled
	}
}

// leaveExpelled proposes that an ended consumer leaves its queue without a failure, after all settlements that it has accepted.
func (c *Consumer) leaveExpelled() {
	c.prefetches.close()
	c.settlements.wait()
	// An error means that the log is closed.
	_ = c.log.PostAs(commandlog.LazilyEvenIfFull, machine.Leave{Queue: c.queue.ID, Consumer: c.id}.AppendTo)
}

// postIfLapsed proposes a command that a call under the session's context has skipped or given up. A repeat must be harmless.
func (c *Consumer) postIfLapsed(lapsed bool, cmd commandlog.Encoder) {
	if lapsed {
		_ = c.log.PostAs(commandlog.LazilyEvenIfFull, cmd) // an error means that the log is closed
	}
}

// noteRead counts a delivery that the program has got.
func (o *outageState) noteRead(tag uint64) {
	if o.outlasts {
		o.held.Add(1)
		o.lastRead.Store(tag)
	}
}

// noteSettled counts a settlement that is on its way into the log.
func (c *Consumer) noteSettled() {
	if c.outage.outlasts && c.outage.held.Add(-1) <= 0 {
		c.wakeDrain()
	}
}

// noteAckedUpTo is noteSettled for AckUpTo.
func (c *Consumer) noteAckedUpTo(tag uint64) {
	if c.outage.outlasts && tag >= c.outage.lastRead.Load() {
		c.outage.held.Store(0)
		c.wakeDrain()
	}
}

func (c *Consumer) wakeDrain() {
	if c.outage.lapsed.Load() {
		c.state.Lock()
		defer c.state.Unlock()
		c.set.NotifyDrainedLocked()
	}
}

// drainedInLapse reports whether the program has settled all its deliveries, although the queue cannot confirm that.
func (o *outageState) drainedInLapse() bool { return o.lapsed.Load() && o.held.Load() <= 0 }
