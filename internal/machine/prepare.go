package machine

import (
	"math"
	"time"

	"github.com/boursemq/bourse/internal/btree"
	"github.com/boursemq/bourse/internal/machine/trees"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/wire"
)

// Some commands visit all messages of a queue: an update of its settings, a correction of the clock, and a purge, which visits the messages
// that stay. That takes seconds for a million messages. So before the broker proposes such a command, it has the new trees and blocks built
// incrementally, beside the ones in use. They follow the changes that other commands make meanwhile, and the command only swaps them in.
//
// A preparation is not part of the state. A command that finds none, for example while the log is replayed, does all the work at once, with
// the same result.

// preparations has the preparations of one queue, each for an upcoming command. A field is nil if nothing is being prepared.
type preparations struct {
	update, wall, purge *preparation
	survivors           *survivors  // is told of each change of the ledger while a purge is being prepared; else nil
	missed              int         // see Queue.Unprepared
	done                [works]bool // see Machine.StepsDone
}

// preparation is the work that is done in advance for one command in one queue.
type preparation struct {
	trees.Rebuild

	settings  *model.Settings // for an update: the new settings
	now       model.Instant   // for an update: the time of the last step; an earlier command cannot use the preparation
	left      func(e Entry)   // for an update: is called for each message that stops being ready; may be nil
	by, since model.Instant   // for a correction of the clock: see Queue.setWall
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
	return q != nil && btree.Len(q.dying)+q.ledger.Len() > m.prepareAtOnce()
}

// WallIsLong is UpdateIsLong for a correction of the clock.
func (m *Machine) WallIsLong() bool { return m.wallElements() > m.prepareAtOnce() }

func (m *Machine) wallElements() (n int) {
	for _, q := range m.Order {
		n += min(q.timed, 1) * q.elements()
	}
	return n
}

// PrepareUpdate does one step of the work for a command that gives a queue the valid settings d, at the broker's time at or later. It
// reports whether the work is complete. A preparation for other settings is dropped.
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

// Unprepare drops the preparations for an update or a purge of a queue whose command has not come.
func (m *Machine) Unprepare(id model.QueueID) {
	if q := m.Queues[id]; q != nil {
		abandon(&q.prepared.update, &q.prepared.purge)
	}
}

// PrepareWall is PrepareUpdate for a tick that sets Clock.Offset. each is how long the preparation may take per message or id. since is for
// AppendWallTickSince. It is 0 if so few messages are affected that nothing is prepared.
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

// correction is the correction of the wall clock that is being prepared.
type correction struct {
	since model.Instant // see Queue.setWall; 0: there is none
	steps int           // steps left; a bound, since updates and further corrections restart the work
}

func (m *Machine) unprepareWall() {
	m.correction = correction{}
	for _, q := range m.Order {
		abandon(&q.prepared.wall)
	}
}

// Unprepared returns how many messages and ids of q the commands had to visit themselves, because that work had not been prepared.
func (q *Queue) Unprepared() int { return q.prepared.missed }

func (q *Queue) elements() int { return q.Size() + q.ids.Len() + q.inbox.Len() }

func (m *Machine) prepareAtOnce() int { return min(m.atOnce(), prepareStep) }

// makeTrees allocates the trees that q would otherwise allocate on first use, so that a preparation can follow them.
func (q *Queue) makeTrees() {
	q.ready.MakeTrees(q.Def.Priorities)
	q.groups.MakeTrees()
	trees.Make(&q.delayed, newDelayed)
	trees.Make(&q.dying, newDying)
	trees.Make(&q.optionals, newOptionals)
	q.ids.MakeTrees()
	q.inbox.MakeTrees()
}

// step does about n units of the work, and returns how many it did. A result below n means that the work is complete.
func (p *preparation) step(n int) (did int) {
	for _, w := range p.Walks {
		if did < n {
			did += w.Step(n - did)
		}
	}
	return did
}

// swapIn completes p, and puts its results in place.
func (q *Queue) swapIn(p *preparation) {
	q.prepared.missed += p.step(math.MaxInt)
	q.unprepare()
	for _, swap := range p.Swaps {
		swap()
	}
}

// unprepare ends all preparations. It must be called before a tree of q is replaced, or its settings change.
func (q *Queue) unprepare() { abandon(&q.prepared.update, &q.prepared.wall, &q.prepared.purge) }

// abandon ends preparations, and sets them to nil.
func abandon(all ...**preparation) {
	for _, p := range all {
		if *p != nil {
			for _, w := range (*p).Walks {
				w.Stop()
			}
			*p = nil
		}
	}
}

// In a cluster, every replica has to prepare a long command (see prepare.go). So there each step is itself a command, which changes no
// state except the time. When the proposer's replica has finished, all replicas have finished at that point of the log. Only a replica that
// receives a snapshot in between has to do the rest at once.

// Work is a kind of command that can be prepared.
type Work byte

// The values are part of the data format.
const (
	WorkUpdate Work = iota
	WorkPurge
	WorkWall
	works
)

// Steps records what the CmdPrepare commands have done in this replica. It is not part of the state.
type Steps struct {
	Count uint64
	Since model.Instant // see PrepareWall
	wall  bool          // the last step for a correction of the clock has completed the work
}

// StepsDone reports whether the last step of a kind has completed the work: for one queue, or with WorkWall for all queues.
func (m *Machine) StepsDone(work Work, id model.QueueID) bool {
	if work == WorkWall {
		return m.Steps.wall
	}
	q := m.Queues[id]
	return q == nil || q.prepared.done[work]
}

func (m *Machine) stepped(work Work, id model.QueueID, done bool) {
	if q := m.Queues[id]; q != nil {
		q.prepared.done[work] = done
	}
}

// AppendPrepareUpdate appends a command that calls PrepareUpdate.
func AppendPrepareUpdate(dst []byte, at model.Instant, def model.QueueDef) []byte {
	dst = wire.AppendUvarint(append(model.AppendHeader(dst, model.CmdPrepare, at), byte(WorkUpdate)), uint64(def.ID))
	return model.AppendDeclarations(dst, []model.Declaration{def.Settings})
}

// AppendPreparePurge appends a command that calls PreparePurge.
func AppendPreparePurge(dst []byte, at model.Instant, id model.QueueID) []byte {
	return wire.AppendUvarint(append(model.AppendHeader(dst, model.CmdPrepare, at), byte(WorkPurge)), uint64(id))
}

// AppendPrepareWall appends a command that calls PrepareWall.
func AppendPrepareWall(dst []byte, at, offset model.Instant) []byte {
	return wire.AppendUint64(append(model.AppendHeader(dst, model.CmdPrepare, at), byte(WorkWall)), uint64(offset))
}

// replicatedTimePerMessage is a generous estimate of how long those commands take for each message.
const replicatedTimePerMessage = 100 * time.Microsecond

func (m *Machine) prepare(r *wire.Reader) {
	s, at := &m.Steps, m.Now-m.Ahead
	s.Count++
	switch work := min(Work(r.Byte()), works); work {
	case WorkUpdate:
		id, d := model.QueueID(r.Uvarint()), decodeOneQueue(r)
		mustDecode(model.CmdPrepare, r.Done())
		m.stepped(work, id, d.ValidateStored() != nil || m.PrepareUpdate(id, d, at))
	case WorkPurge:
		id := model.QueueID(r.Uvarint())
		mustDecode(model.CmdPrepare, r.Done())
		m.stepped(work, id, m.PreparePurge(id))
	case WorkWall:
		offset := decodeDifference(r)
		mustDecode(model.CmdPrepare, r.Done())
		s.Since, s.wall = m.PrepareWall(offset, at, replicatedTimePerMessage)
	case works:
		r.Fail()
		mustDecode(model.CmdPrepare, r.Err())
	}
}

// MaxSteps returns an upper bound for the steps of any preparation that other commands do not restart.
func (m *Machine) MaxSteps() int {
	n := 0
	for _, q := range m.Order {
		n += q.elements()
	}
	return 16 * (n/m.prepareAtOnce() + 1)
}

// UnprepareAll drops what was prepared for commands that have not come.
func (m *Machine) UnprepareAll() {
	m.unprepareWall()
	for _, q := range m.Order {
		q.unprepare()
	}
}
