package machine

import (
	"time"

	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/wire"
)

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
