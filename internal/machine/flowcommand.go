package machine

import (
	"time"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/wire"
)

// RunKey identifies a flow in notices and links. No flow has it as the key of its id, since that has no slash.
func RunKey(flow string, run int64) model.IDKey {
	return model.KeyOf(wire.AppendVarint(append([]byte(flow), '/'), run))
}

func DecodeAddition(ref engine.Ref, r *wire.Reader) (a Addition, messages []StepMessage) {
	head := wire.NewReader(r.Bytes())
	a.Flow = head.String()
	a.Name = head.String()
	a.Policy = model.FlowPolicy(head.Byte())
	a.Retention = time.Duration(head.Uvarint())
	a.Parent = head.String()
	a.Digest = head.Uvarint()
	a.Run = head.Varint()
	a.Resumes = head.Bool()
	a.Before = int(model.DecodeUint32(&head))
	a.Close = head.Bool()
	a.Steps = make([]model.NewStep, min(head.Count(4), model.MaxParts))
	edges, kind := 0, ""
	for i := range a.Steps {
		s := &a.Steps[i]
		s.Name = head.String()
		if b := head.Bytes(); string(b) != kind { // neighbours mostly share one string
			kind = string(b)
		}
		s.Delay = time.Duration(head.Uvarint())
		s.Kind = kind
		for range head.Count(1) {
			s.After = append(s.After, head.String())
		}
		edges += len(s.After)
	}
	if head.Len() > 0 {
		a.checks = model.DecodeStepChecks(&head, len(a.Steps))
	}
	messages = decodeStepMessages(ref, r)
	if head.Done() != nil || len(messages) != len(a.Steps) || edges > model.MaxStepAfter || a.Check() != nil {
		r.Fail()
		return a, nil
	}
	for i := range messages {
		messages[i].Delay = a.Steps[i].Delay
		messages[i].Kind = a.Steps[i].Kind
	}
	return a, messages
}

// StepMessage is the message of a step that is not in its queue yet.
type StepMessage struct {
	Queue model.QueueID
	Ref   engine.Ref // 0: Repair has found it corrupt
	Head  string     // its attributes and its id as they are encoded, because the machine cannot read the log later
	Kind  string     // for the listing of its outcome
	Delay time.Duration
	Size  uint32
	Part  uint8
}

func decodeStepMessages(ref engine.Ref, r *wire.Reader) []StepMessage {
	n := r.Count(1)
	if n > model.MaxParts {
		r.Fail()
		return nil
	}
	messages := make([]StepMessage, n)
	for i := range messages {
		b := r.Bytes()
		part := wire.NewReader(b)
		targets, queue := part.Count(1), model.QueueID(part.Uvarint())
		from := len(b) - part.Len()
		a, ok := DecodeStepHead(&part)
		if !ok || targets != 1 || queue <= model.ParkingID {
			r.Fail()
			return nil
		}
		head := string(b[from : len(b)-part.Len()])
		messages[i] = StepMessage{Queue: queue, Ref: ref, Head: head, Size: a.UncompressedSize(len(b)), Part: uint8(i + 1)}
	}
	return messages
}

// DecodeStepHead reads a StepMessage.Head, and reports whether a step can have it.
func DecodeStepHead(r *wire.Reader) (a model.Attributes, ok bool) {
	a.Decode(r)
	r.Bytes()
	return a, r.Err() == nil && a.Flags&(model.FlagGivenID|model.FlagDeaths|model.FlagStamp) == model.FlagGivenID
}

// The operations of a CmdFlow, which is one of these bytes and its arguments.
const (
	flowCancel byte = iota + 1
	flowQueueDeleted
	flowBatchDelivered
)

// AppendFlowCancel appends a command that cancels a flow. The answer is AnswerOK or AnswerAbsent.
func AppendFlowCancel(dst []byte, at model.Instant, id string) []byte {
	return model.KeyOf([]byte(id)).AppendTo(append(model.AppendHeader(dst, model.CmdFlow, at), flowCancel))
}

// AppendFlowLose appends a command that tells the flows that a queue of another Raft group was deleted.
func AppendFlowLose(dst []byte, at model.Instant, queue model.QueueID) []byte {
	return wire.AppendUvarint(append(model.AppendHeader(dst, model.CmdFlow, at), flowQueueDeleted), uint64(queue))
}

// AppendDelivered appends a command that ends p in its source, since its target has it.
func (p *EventBatch) AppendDelivered(dst []byte, at model.Instant) []byte {
	dst = append(model.AppendHeader(dst, model.CmdFlow, at), flowBatchDelivered)
	return wire.AppendUvarint(wire.AppendUvarint(dst, uint64(p.From)), p.number)
}

// applyFlow is Apply for the commands of flows. r is behind the header.
func (m *Machine) applyFlow(kind model.CommandKind, ref engine.Ref, r *wire.Reader, out []Effect) (res Applied, _ []Effect) {
	if kind == model.CmdEventBatch {
		return m.takeEventBatch(ref, r, out)
	}
	if kind == model.CmdFlowAdd {
		a, messages := DecodeAddition(ref, r)
		mustDecode(kind, r.Done())
		for i := range messages {
			head, _ := DecodeStepHead(new(wire.NewReader([]byte(messages[i].Head))))
			m.sawAMQP.note(&head)
		}
		return m.addSteps(&a, messages, out)
	}
	switch op := r.Byte(); op {
	case flowCancel:
		key := model.DecodeIDKey(r)
		mustDecode(kind, r.Done())
		if g := m.graph(); g == nil || !g.cancel(key) {
			res.Answer.Code = AnswerAbsent
		}
	case flowQueueDeleted:
		id := model.QueueID(r.Uvarint())
		mustDecode(kind, r.Done())
		if g := m.graph(); g != nil {
			g.QueueDeleted(id)
		}
	case flowBatchDelivered:
		from, number := model.QueueID(r.Uvarint()), r.Uvarint()
		mustDecode(kind, r.Done())
		out = m.queue(from).batchDelivered(number, out)
	default:
		mustDecode(kind, wire.ErrMalformed)
	}
	return res, out
}
