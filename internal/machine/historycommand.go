package machine

import (
	"math"

	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/route"
	"github.com/boursemq/bourse/internal/wire"
)

// HistoryOp is what a HistoryChange does. The values are part of the data format.
type HistoryOp byte

const (
	// NameWorker gives the consumer Number the Name under which its attempts are recorded.
	NameWorker HistoryOp = iota + 1
	// TrimHistory forgets the oldest finished jobs, until the rest have at most Number bytes.
	TrimHistory
	// EraseHistory forgets all finished jobs, and the attempts of the others.
	EraseHistory
	// EraseJob forgets the finished job with that Serial and Number, or without a Serial the attempts of the message with that Number.
	EraseJob
)

// HistoryChange is the command that changes the history of a queue. It is idempotent, and its answer is AnswerOK or AnswerGone.
type HistoryChange struct {
	Queue          model.QueueID
	Op             HistoryOp
	Number, Serial uint64
	Name           string
}

// AppendTo appends the command.
func (c HistoryChange) AppendTo(dst []byte, at model.Instant) []byte {
	dst = append(wire.AppendUvarint(model.AppendHeader(dst, model.CmdHistory, at), uint64(c.Queue)), byte(c.Op))
	return wire.AppendString(wire.AppendUvarint(wire.AppendUvarint(dst, c.Number), c.Serial), c.Name)
}

// changeHistory carries out a CmdHistory. r is behind the header.
func (m *Machine) changeHistory(r *wire.Reader, out []Effect) (uint64, []Effect) {
	c := HistoryChange{Queue: model.QueueID(r.Uvarint()), Op: HistoryOp(r.Byte()), Number: r.Uvarint(), Serial: r.Uvarint()}
	c.Name = r.String()
	if c.Op < NameWorker || c.Op > EraseJob || len(c.Name) > route.MaxNameBytes {
		r.Fail()
	}
	mustDecode(model.CmdHistory, r.Done())
	m.NeedsCheckpoint = true
	q := m.queue(c.Queue)
	if q == nil {
		return AnswerGone, out
	}
	switch c.Op {
	case NameWorker:
		if named := q.consumers.Find(model.ConsumerID(c.Number)); named != nil && q.Def.KeepsHistory() {
			named.Name = c.Name
		}
	case TrimHistory:
		q.trimHistory(int64(min(c.Number, math.MaxInt64)))
	case EraseHistory:
		q.eraseHistory()
	case EraseJob:
		q.eraseJob(c.Serial, c.Number)
	}
	return AnswerOK, m.advance(q, out)
}

func (q *Queue) eraseJob(serial, number uint64) {
	if serial != 0 {
		q.refs.freed = q.archive.finished.Erase(serial, number, q.refs.freed)
		return
	}
	q.refs.freeRecord(q.records.TakeAttempts(number))
	if k := q.prepared.survivors; k != nil {
		k.kept.records.TakeAttempts(number)
	}
}
