package machine

import (
	"errors"
	"slices"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/machine/flowgraph"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/wire"
)

// AppendFlowCancel appends a command that cancels a flow. The answer is AnswerOK or AnswerAbsent.
func AppendFlowCancel(dst []byte, at model.Instant, id string) []byte {
	return model.KeyOf([]byte(id)).AppendTo(append(model.AppendHeader(dst, model.CmdFlow, at), model.FlowOpCancel))
}

// AppendFlowLose appends a command that tells the flows that a queue of another Raft group was deleted.
func AppendFlowLose(dst []byte, at model.Instant, queue model.QueueID) []byte {
	return wire.AppendUvarint(append(model.AppendHeader(dst, model.CmdFlow, at), model.FlowOpQueueDeleted), uint64(queue))
}

// applyFlow is Apply for the commands of flows. r is behind the header.
func (m *Machine) applyFlow(kind model.CommandKind, ref engine.Ref, r *wire.Reader, out []Effect) (res Applied, _ []Effect) {
	if kind == model.CmdEventBatch {
		return m.takeEventBatch(ref, r, out)
	}
	if kind == model.CmdLocalEvents {
		return m.takeLocalEvents(r, out)
	}
	if kind == model.CmdFlowRecovery {
		return Applied{Answer: m.recoverFlow(r)}, out
	}
	if kind == model.CmdFlowAdd {
		a, messages := flowgraph.DecodeAddition(ref, r)
		mustDecode(kind, r.Done())
		for i := range messages {
			head, _ := flowgraph.DecodeStepHead(new(wire.NewReader([]byte(messages[i].Head))))
			m.sawAMQP.note(&head)
			if !m.rules.measuresAllBodies() {
				messages[i].Overhead = 0
			}
		}
		return m.addSteps(&a, messages, out)
	}
	switch op := r.Byte(); op {
	case model.FlowOpCancel:
		key := model.DecodeIDKey(r)
		mustDecode(kind, r.Done())
		if g := m.graph(); g == nil || !g.Cancel(m.Now, key) {
			res.Answer.Code = AnswerAbsent
		}
	case model.FlowOpQueueDeleted:
		id := model.QueueID(r.Uvarint())
		mustDecode(kind, r.Done())
		if g := m.graph(); g != nil {
			g.QueueDeleted(id)
		}
	case model.FlowOpBatchDelivered:
		from, number := model.QueueID(r.Uvarint()), r.Uvarint()
		mustDecode(kind, r.Done())
		out = m.queue(from).batchDelivered(number, out)
	default:
		mustDecode(kind, wire.ErrMalformed)
	}
	return res, out
}

// graph returns the flows for a command that may change them, or nil if m has never had one.
func (m *Machine) graph() *flowgraph.Graph {
	q := m.queue(model.ParkingID)
	if q == nil || q.flows == nil {
		return nil
	}
	q.listFlows()
	return q.flows.Graph()
}

// addSteps carries out all of an addition or nothing.
func (m *Machine) addSteps(a *flowgraph.Addition, messages []flowgraph.StepMessage, out []Effect) (res Applied, _ []Effect) {
	home := m.queue(model.ParkingID)
	if home == nil || m.Role == RoleAll && slices.ContainsFunc(messages, func(s flowgraph.StepMessage) bool {
		return m.Queues[s.Queue] == nil
	}) {
		res.Answer.Code = AnswerTargetGone
		return res, out
	}
	if seals := home.sealsAgainst(messages); len(seals) > 0 {
		res.Answer = engine.Answer{Code: AnswerTargetGone, Data: appendSeals(nil, seals...)}
		return res, out
	}
	home.flowState().MakeGraph()
	a.Recoverable = a.Recoverable || m.rules.recoversFlows()
	added, err := m.graph().Add(m.Now, a, messages)
	switch {
	case errors.Is(err, flowgraph.ErrStale):
		res.Answer.Code = AnswerStale
	case err != nil:
		res.Answer = engine.Answer{Code: AnswerError, Data: appendError(nil, err)}
	}
	res.Kept = added
	return res, out
}

// noteDeletedQueues tells the flows of a single process which of their queues have been deleted.
func (m *Machine) noteDeletedQueues() {
	if m.Role != RoleAll {
		return
	}
	if g := m.graph(); g != nil {
		for _, o := range m.Queues[model.ParkingID].flows.Outboxes() {
			if m.Queues[o.To()] == nil && !m.isTransient(o.To()) {
				g.QueueDeleted(o.To())
			}
		}
	}
}

// noteLostLetters is noteDeletedQueues after a change of the topology, which may have removed transient queues with dead letters of steps.
func (m *Machine) noteLostLetters() {
	if m.Role != RoleAll || !m.TracksJobs() {
		return
	}
	for _, o := range m.Queues[model.ParkingID].flows.Outboxes() {
		if o.HasCopies() && m.Queues[o.To()] == nil && !m.isTransient(o.To()) {
			m.graph().QueueDeleted(o.To())
		}
	}
}
