package machine

import (
	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/btree"
	"github.com/boursemq/bourse/internal/errtext"
	"github.com/boursemq/bourse/internal/logapi"
	"github.com/boursemq/bourse/internal/machine/flowgraph"
	"github.com/boursemq/bourse/internal/machine/trees"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/topology"
	"github.com/boursemq/bourse/internal/wire"
)

// A queue that steps wait for is neither empty nor unused. A machine with all queues asks its flows. In a cluster, whoever is about to
// delete a queue under a condition first seals it in the Raft group of the flows, which fails if steps wait for it. The flows then refuse
// new steps for that queue. Their submitter ends the seal by raising the queue's revision, as in deleteif.go, so the log of the metadata
// group decides between the two. A seal may be removed only after the queue was deleted, or has a higher revision.

// awaited reports whether the flows are in the machine of q, and have steps that wait for q.
func (q *Queue) awaited() bool {
	home := q.siblings[model.ParkingID]
	return home != nil && home.flows.Awaits(q.Def.ID)
}

// AwaitedError returns why a queue that steps wait for is not empty.
func AwaitedError(queue string) error {
	return errtext.Errorf("flows wait for queue %q, with steps that are not released yet or can be retried; cancel those flows first: %w",
		queue, engine.ErrNotEmpty)
}

// restartLifetime is called when the last step that waited for a queue has gone.
func (m *Machine) restartLifetime(id model.QueueID) {
	if q := m.Queues[id]; q != nil && q.lifetime.begun {
		m.queue(id).markUsed()
		m.arm(q)
	}
}

// stepArrived counts a released or restored step as a use of q. A pending deletion has not asked the flows yet, and must not take the step
// with it.
func (q *Queue) stepArrived() {
	if q.tracksJobs() && q.lifetime.deleteReason != DeleteNone {
		q.renew()
	} else if q.tracksJobs() {
		q.markUsed()
	}
}

// AppendKeepQueue appends a command for the log of a queue that cancels its pending deletion.
func AppendKeepQueue(dst []byte, at model.Instant, id model.QueueID) []byte {
	return wire.AppendUvarint(appendRecovery(dst, at, model.RecoveryOpKeepQueue), uint64(id))
}

func (m *Machine) keepQueue(id model.QueueID) {
	if q := m.queue(id); q != nil && q.lifetime.deleteReason != DeleteNone {
		q.renew()
		m.arm(q)
	}
}

// AppendFlowSeal appends a command for ParkingQueue that seals queues against new steps, all or none. The answer is AnswerOK, or
// AnswerNumber plus the id of a queue that steps wait for.
func AppendFlowSeal(dst []byte, at model.Instant, seals []topology.Seal) []byte {
	return appendSeals(appendRecovery(dst, at, model.RecoveryOpSeal), seals...)
}

// AppendFlowUnseal appends a command that removes such seals, unless they are for a later revision.
func AppendFlowUnseal(dst []byte, at model.Instant, seals []topology.Seal) []byte {
	return appendSeals(appendRecovery(dst, at, model.RecoveryOpUnseal), seals...)
}

// DecodeSeals reads the Data of an AnswerTargetGone to a CmdFlowAdd: the seals that have refused its steps, if any.
func DecodeSeals(data []byte) []topology.Seal { return decodeSeals(new(wire.NewReader(data))) }

// flowSeal is an element of Queue.flowSeals. A tree needs a type of this package, see package btree.
type flowSeal topology.Seal

var newFlowSeals = btree.Maker(func(a, b flowSeal) bool { return b.Queue < a.Queue }, nil)

func (m *Machine) sealFlows(seals []topology.Seal) logapi.Answer {
	home := m.queue(model.ParkingID)
	if home == nil {
		return logapi.Answer{Code: AnswerGone}
	}
	for _, s := range seals {
		if home.flows.Awaits(s.Queue) {
			return logapi.Answer{Code: AnswerNumber + uint64(s.Queue)}
		}
	}
	trees.Make(&home.flowSeals, newFlowSeals)
	for _, s := range seals {
		if had, _ := btree.Get(home.flowSeals, flowSeal(s)); had.Revision <= s.Revision {
			btree.ReplaceOrInsert(home.flowSeals, flowSeal(s))
		}
	}
	return logapi.Answer{Code: AnswerOK}
}

func (m *Machine) unsealFlows(seals []topology.Seal) {
	home := m.queue(model.ParkingID)
	if home == nil {
		return
	}
	for _, s := range seals {
		if had, ok := btree.Get(home.flowSeals, flowSeal(s)); ok && had.Revision <= s.Revision {
			btree.Delete(home.flowSeals, flowSeal(s))
		}
	}
}

// sealsAgainst returns the seal of the queue of each message that has one. q is ParkingQueue.
func (q *Queue) sealsAgainst(messages []flowgraph.StepMessage) (seals []topology.Seal) {
	for i := 0; i < len(messages) && q.hasFlowSeals(); i++ {
		s, ok := btree.Get(q.flowSeals, flowSeal{Queue: messages[i].Queue})
		if ok && (len(seals) == 0 || seals[len(seals)-1] != topology.Seal(s)) {
			seals = append(seals, topology.Seal(s))
		}
	}
	return seals
}

func (q *Queue) hasFlowSeals() bool { return btree.Len(q.flowSeals) > 0 }

func (q *Queue) viewFlowSeals() func(*sectionWriter) {
	var seals []topology.Seal
	for s := range btree.All(q.flowSeals) {
		seals = append(seals, topology.Seal(s))
	}
	return func(w *sectionWriter) { *w.buf = appendSeals(*w.buf, seals...) }
}

func (*Machine) decodeFlowSeals(q *Queue, r *wire.Reader, _ func(logapi.Ref)) {
	q.flowSeals = newFlowSeals()
	for _, s := range decodeSeals(r) {
		if last, some := btree.Max(q.flowSeals); some && last.Queue >= s.Queue {
			r.Fail()
		}
		btree.ReplaceOrInsert(q.flowSeals, flowSeal(s))
	}
}
