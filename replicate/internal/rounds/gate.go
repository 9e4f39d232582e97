package rounds

import (
	"slices"
	"sync"
	"sync/atomic"
	"time"

	pb "github.com/lni/dragonboat/v4/raftpb"

	"github.com/boursemq/bourse/internal/chans"
)

// self stands for the replica on this node. No replica has this id.
const self = 0

// gate holds back the proposals for one group that this node leads, and knows which replicas are ready for the next round.
//
// A closed gate always opens again: either the step worker is in gather, or it is storing a step and calls limit afterwards, or the timer
// runs. What the gate holds is bounded by what each follower may have in flight.
type gate struct {
	inject  func([]pb.Message)
	closed  atomic.Bool   // changes only with mu held
	changed chan struct{} // signalled when gather may be able to go on, received by gather; capacity 1

	mu        sync.Mutex
	groupID   uint64            // for which the gate is closed
	held      []pb.Message      // the proposals of followers, in the order of their arrival
	blocked   func()            // pokes the log of this node; nil unless the log has a batch that was refused
	gathering bool              // the log of this node may pass
	admitted  map[uint64]uint64 // by replica, the group of a batch that has passed since the last step; only replicas that report back
	awaited   map[uint64]bool   // the replicas that have a batch in the round, and are not ready for the next
	timer     *time.Timer       // calls expire; nil before the first round
	deadline  time.Time         // zero while the timer must not open the gate
	shut      bool
}

func (g *gate) init(inject func([]pb.Message)) {
	g.inject = inject
	g.changed = make(chan struct{}, 1)
	g.admitted = map[uint64]uint64{}
	g.awaited = map[uint64]bool{}
}

func (g *gate) closedForLocked(groupID uint64) bool { return g.closed.Load() && g.groupID == groupID }

// hold removes the messages that the gate keeps or consumes.
func (g *gate) hold(all []pb.Message) []pb.Message {
	g.mu.Lock()
	defer g.mu.Unlock()
	return slices.DeleteFunc(all, func(m pb.Message) bool {
		switch {
		case isReadiness(&m):
			g.readyLocked(m.ShardID, m.From)
			return true
		case m.Type != pb.Propose:
			return false
		case g.closedForLocked(m.ShardID):
			g.held = append(g.held, m)
			return true
		}
		g.passLocked(&m)
		return false
	})
}

func (g *gate) passLocked(m *pb.Message) {
	if m.HintHigh == markPaced {
		g.admitted[m.From] = m.ShardID
	}
}

func (g *gate) readyLocked(groupID, replica uint64) {
	if g.closedForLocked(groupID) {
		delete(g.awaited, replica)
		chans.Notify(g.changed)
	}
}

// admit reports whether the log of this node may send a batch. If not, poke is called when it may.
func (g *gate) admit(groupID uint64, poke func()) bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.closedForLocked(groupID) && !g.gathering {
		g.blocked = poke
		return false
	}
	g.admitted[self] = groupID
	return true
}

// sent notes that the log of this node has no batch that is due. answered says that the log has applied a batch of its own before.
func (g *gate) sent(groupID uint64, answered bool) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if answered {
		g.readyLocked(groupID, self)
	}
	if g.closedForLocked(groupID) && g.blocked != nil {
		g.blocked = nil
		chans.Notify(g.changed)
	}
}

// close begins a round with the batches that have passed. The gate must be open, or closed for the same group.
func (g *gate) close(groupID uint64) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.closed.Store(!g.shut)
	g.groupID = groupID
	g.deadline = time.Time{}
	clear(g.awaited)
	for replica, group := range g.admitted {
		if group == groupID {
			g.awaited[replica] = true
		}
	}
	clear(g.admitted)
}

// gather waits until the replicas of the round are ready, and passes all proposals to Dragonboat. ready is false if that takes twice the
// timeout, or the gate was open. If there were proposals, the gate stays closed until they begin a round, so that no latecomer gets
// between them and their commit.
func (g *gate) gather(timeout time.Duration) (ready bool) {
	g.mu.Lock()
	g.deadline = time.Time{}
	g.gathering = true
	if g.blocked != nil {
		g.blocked()
	}
	g.mu.Unlock()
	ready = g.closed.Load() && g.awaitReady(2*timeout) // a replica that misses the round waits for all of it
	g.mu.Lock()
	defer g.mu.Unlock()
	g.gathering = false
	if len(g.held) == 0 && g.admitted[self] != g.groupID {
		g.openLocked()
		return ready
	}
	g.injectLocked()
	g.limitLocked(timeout)
	return ready
}

func (g *gate) awaitReady(timeout time.Duration) bool {
	late := time.NewTimer(timeout)
	defer late.Stop()
	for !g.isReady() {
		select {
		case <-g.changed:
		case <-late.C:
			return false
		}
	}
	return true
}

func (g *gate) isReady() bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	return len(g.awaited) == 0 && g.blocked == nil
}

// limit makes the gate open after a time, if it is closed.
func (g *gate) limit(d time.Duration) {
	if g.closed.Load() {
		g.mu.Lock()
		defer g.mu.Unlock()
		g.limitLocked(d)
	}
}

func (g *gate) limitLocked(d time.Duration) {
	g.deadline = time.Now().Add(d)
	if g.timer == nil {
		g.timer = time.AfterFunc(d, g.expire)
		return
	}
	g.timer.Reset(d)
}

func (g *gate) expire() {
	g.mu.Lock()
	defer g.mu.Unlock()
	if !g.deadline.IsZero() && !time.Now().Before(g.deadline) { // the timer may have fired for an earlier deadline
		g.openLocked()
	}
}

// open ends a round, and forgets which batches have passed.
func (g *gate) open() {
	g.mu.Lock()
	defer g.mu.Unlock()
	clear(g.admitted)
	g.openLocked()
}

func (g *gate) openLocked() {
	g.injectLocked() // with the lock held, so that no later proposal of the same follower overtakes these
	g.closed.Store(false)
	g.deadline = time.Time{}
	if g.blocked != nil {
		g.blocked()
		g.blocked = nil
	}
}

// injectLocked passes the held proposals as one. Dragonboat would replicate each in a message of its own, and a follower could begin its
// fsync with only the first.
func (g *gate) injectLocked() {
	if len(g.held) == 0 {
		return
	}
	all := g.held[len(g.held)-1]
	all.Entries = nil
	for i := range g.held {
		g.passLocked(&g.held[i])
		all.Entries = append(all.Entries, g.held[i].Entries...)
	}
	g.inject([]pb.Message{all})
	g.held = nil
}

// shutDown opens the gate for ever.
func (g *gate) shutDown() {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.shut = true
	g.openLocked()
}
