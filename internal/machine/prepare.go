package machine

import (
	"math"
	"time"

	"github.com/boursemq/bourse/internal/btree"
	"github.com/boursemq/bourse/internal/model"
)

// Some commands go over all messages of a queue: an update of its settings, a correction of the clock, and a purge, for those that stay.
// That takes seconds for a million. So the broker has the new trees and lines built before it proposes the command, bit by bit and beside
// the ones in use. They follow what other commands do meanwhile, and the command only swaps them in.
//
// A preparation is no part of the state. A command that finds none, as in a replay, makes it at once, with the same result.

// preparations are those of a queue, each for a command that is to come, or nil.
type preparations struct {
	update, wall, purge *preparation
	missed              int         // see Queue.Unprepared
	done                [works]bool // see Machine.StepsDone
}

// preparation is what is built for one command in one queue.
type preparation struct {
	walks []btree.Walk
	swaps []func() // put what was built in place, in this order

	settings  *model.Settings // update: the new ones
	now       model.Instant   // update: the time of the last step; the preparation is of no use to an earlier command
	left      func(e Entry)   // update: is told of each message that is not ready any more; may be nil
	by, since model.Instant   // wall: see Queue.setWall
}

// prepareStep is how many messages or ids one call prepares. A queue with no more than that needs no preparation.
const prepareStep = 1024

// UpdateIsLong reports whether an update of a queue is worth preparing.
func (m *Machine) UpdateIsLong(id model.QueueID) bool {
	q := m.Queues[id]
	return q != nil && q.elements() > m.prepareAtOnce()
}

// PurgeIsLong is UpdateIsLong for a purge.
func (m *Machine) PurgeIsLong(id model.QueueID) bool {
	q := m.Queues[id]
	return q != nil && btree.Len(q.dying)+q.ledger.n > m.prepareAtOnce()
}

// WallIsLong is UpdateIsLong for a correction of the clock.
func (m *Machine) WallIsLong() bool { return m.wallElements() > m.prepareAtOnce() }

func (m *Machine) wallElements() (n int) {
	for _, q := range m.Order {
		n += min(q.timed, 1) * q.elements()
	}
	return n
}

// PrepareUpdate does some of the work for a command that gives a queue the valid settings d, at that time of the broker or later.
// It reports whether all is done. What was prepared for other settings is dropped.
func (m *Machine) PrepareUpdate(id model.QueueID, d model.Settings, at model.Instant) (done bool) {
	q, n := m.Queues[id], m.prepareAtOnce()
	if q == nil {
		return true
	}
	q.makeTrees()
	return q.prepareUpdate(d.WithDefaults(), max(m.Now, at+m.Ahead)).step(n) < n
}

// PreparePurge is PrepareUpdate for a purge.
func (m *Machine) PreparePurge(id model.QueueID) (done bool) {
	q, n := m.Queues[id], m.prepareAtOnce()
	if q == nil {
		return true
	}
	q.makeTrees()
	return q.preparePurge().step(n) < n
}

// Unprepare drops what was prepared for an update or a purge of a queue that has not come.
func (m *Machine) Unprepare(id model.QueueID) {
	if q := m.Queues[id]; q != nil {
		abandon(&q.prepared.update, &q.prepared.purge)
	}
}

// PrepareWall is PrepareUpdate for a tick that sets Clock.Offset. each is how much time it may take for a message or an id. since is for
// AppendWallTickSince; it is 0 if so few messages wait that nothing is prepared.
func (m *Machine) PrepareWall(offset, at model.Instant, each time.Duration) (since model.Instant, done bool) {
	c, left := &m.correction, m.prepareAtOnce()
	if c.since == 0 || offset == m.Offset {
		m.unprepareWall()
		n := m.wallElements()
		if n <= left || offset == m.Offset {
			return 0, true
		}
		*c = correction{since: max(m.Now, at+m.Ahead) + model.Instant(n)*model.Instant(each), steps: 16 * (n / left)}
	}
	for _, q := range m.Order {
		if q.timed > 0 && left > 0 {
			q.makeTrees()
			left -= q.prepareWall(offset-m.Offset, c.since).step(left)
		}
	}
	c.steps--
	return c.since, left > 0 || c.steps <= 0
}

// correction is the one of the clock that is being prepared.
type correction struct {
	since model.Instant // see Queue.setWall; 0: there is none
	steps int           // how many are left; updates and further corrections make it begin again, and must not do so for ever
}

func (m *Machine) unprepareWall() {
	m.correction = correction{}
	for _, q := range m.Order {
		abandon(&q.prepared.wall)
	}
}

// Unprepared returns how many messages and ids of q commands have gone over themselves, since that had not been prepared.
func (q *Queue) Unprepared() int { return q.prepared.missed }

func (q *Queue) elements() int { return q.Size() + q.ids.len() + q.inbox.len() }

func (m *Machine) prepareAtOnce() int { return min(m.atOnce(), prepareStep) }

// makeTrees makes the trees that q would make when it needs them, so that a preparation can follow them.
func (q *Queue) makeTrees() {
	q.ready.MakeTrees(q.Def.Priorities)
	if q.groups == nil {
		q.groups = newGroups(q.Def.Priorities)
	}
	makeTree(&q.delayed, newDelayed)
	makeTree(&q.dying, newDying)
	makeTree(&q.optionals, newOptionals)
	for _, x := range []*idIndex{&q.ids, &q.inbox} {
		makeTree(&x.byKey, newIDKeys)
		makeTree(&x.inOrder, newIDs)
	}
}

// step does about n units of the work, and returns how many. Fewer than n: all is done.
func (p *preparation) step(n int) (did int) {
	for _, w := range p.walks {
		if did < n {
			did += w.Step(n - did)
		}
	}
	return did
}

// swapIn completes p, and puts what it has built in place.
func (q *Queue) swapIn(p *preparation) {
	q.prepared.missed += p.step(math.MaxInt)
	q.unprepare()
	for _, swap := range p.swaps {
		swap()
	}
}

// unprepare ends all preparations. It must be called before a tree of q is replaced, or its settings change.
func (q *Queue) unprepare() { abandon(&q.prepared.update, &q.prepared.wall, &q.prepared.purge) }

// abandon ends preparations, and sets them to nil.
func abandon(all ...**preparation) {
	for _, p := range all {
		if *p != nil {
			for _, w := range (*p).walks {
				w.Stop()
			}
			*p = nil
		}
	}
}

// follow tells add and remove what a tree holds, see btree.Follow.
func follow[T any](p *preparation, tree *btree.Tree[T], add, remove func(T)) {
	if tree != nil {
		p.walks = append(p.walks, btree.Follow(tree, add, remove))
	}
}

// convert prepares to replace each element of a tree by what f makes of it, see btree.Map.
func convert[T comparable](p *preparation, tree **btree.Tree[T], f func(T) T) {
	if *tree != nil {
		next, w := btree.Map(*tree, f)
		p.walks = append(p.walks, w)
		p.swaps = append(p.swaps, func() { *tree = next })
	}
}

// add appends a walk to p, unless it is nil.
func (p *preparation) add(w btree.Walk) {
	if w != nil {
		p.walks = append(p.walks, w)
	}
}
