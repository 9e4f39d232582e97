package machine

import (
	"time"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/wire"
)

// runKey identifies a flow in notices and links. No flow has it as the key of its id, since that has no slash.
func runKey(flow string, run int64) model.IDKey {
	return model.KeyOf(wire.AppendVarint(append([]byte(flow), '/'), run))
}

func decodeFlowAddition(ref engine.Ref, r *wire.Reader) (a checkedAddition, messages []stepMessage) {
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
		messages[i].delay = a.Steps[i].Delay
		messages[i].kind = a.Steps[i].Kind
	}
	return a, messages
}

// stepMessage is the message of a step that is not in its queue yet.
type stepMessage struct {
	queue model.QueueID
	ref   engine.Ref // 0: Repair has found it corrupt
	head  string     // its attributes and its id as they are encoded, because the machine cannot read the log later
	kind  string     // for the listing of its outcome
	delay time.Duration
	size  uint32
	part  uint8
}

func decodeStepMessages(ref engine.Ref, r *wire.Reader) []stepMessage {
	n := r.Count(1)
	if n > model.MaxParts {
		r.Fail()
		return nil
	}
	messages := make([]stepMessage, n)
	for i := range messages {
		b := r.Bytes()
		part := wire.NewReader(b)
		targets, queue := part.Count(1), model.QueueID(part.Uvarint())
		from := len(b) - part.Len()
		a, ok := decodeStepHead(&part)
		if !ok || targets != 1 || queue <= model.ParkingID {
			r.Fail()
			return nil
		}
		head := string(b[from : len(b)-part.Len()])
		messages[i] = stepMessage{queue: queue, ref: ref, head: head, size: a.UncompressedSize(len(b)), part: uint8(i + 1)}
	}
	return messages
}

// decodeStepHead reads a stepMessage.head, and reports whether a step can have it.
func decodeStepHead(r *wire.Reader) (a model.Attributes, ok bool) {
	a.Decode(r)
	r.Bytes()
	return a, r.Err() == nil && a.Flags&(model.FlagGivenID|model.FlagDeaths|model.FlagStamp) == model.FlagGivenID
}

// The operations of a CmdFlow, which is one of these bytes and its arguments.
const (
	flowCancel byte = iota + 1
	flowLose
	flowPaid
)

// AppendFlowCancel appends a command that cancels a flow. The answer is AnswerOK or AnswerAbsent.
func AppendFlowCancel(dst []byte, at model.Instant, id string) []byte {
	return model.KeyOf([]byte(id)).AppendTo(append(model.AppendHeader(dst, model.CmdFlow, at), flowCancel))
}

// AppendFlowLose appends a command that tells the flows that a queue of another Raft group was deleted.
func AppendFlowLose(dst []byte, at model.Instant, queue model.QueueID) []byte {
	return wire.AppendUvarint(append(model.AppendHeader(dst, model.CmdFlow, at), flowLose), uint64(queue))
}

// AppendDelivered appends a command that ends p in its source, since its target has it.
func (p *EventBatch) AppendDelivered(dst []byte, at model.Instant) []byte {
	dst = append(model.AppendHeader(dst, model.CmdFlow, at), flowPaid)
	return wire.AppendUvarint(wire.AppendUvarint(dst, uint64(p.From)), p.number)
}

// applyFlow is Apply for the commands of flows. r is behind the header.
func (m *Machine) applyFlow(kind model.CommandKind, ref engine.Ref, r *wire.Reader, out []Effect) (res Applied, _ []Effect) {
	if kind == model.CmdEventBatch {
		return m.takeParcel(ref, r, out)
	}
	if kind == model.CmdFlowAdd {
		a, messages := decodeFlowAddition(ref, r)
		mustDecode(kind, r.Done())
		for i := range messages {
			head, _ := decodeStepHead(new(wire.NewReader([]byte(messages[i].head))))
			m.carried.note(&head)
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
	case flowLose:
		id := model.QueueID(r.Uvarint())
		mustDecode(kind, r.Done())
		if g := m.graph(); g != nil {
			g.lose(id)
		}
	case flowPaid:
		from, number := model.QueueID(r.Uvarint()), r.Uvarint()
		mustDecode(kind, r.Done())
		out = m.at(from).paid(number, out)
	default:
		mustDecode(kind, wire.ErrMalformed)
	}
	return res, out
}
