package machine

import (
	"strconv"
	"strings"
	"time"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/route"
	"github.com/boursemq/bourse/internal/wire"
)

// Limits and defaults of flows. A replay applies them, so they are part of the format. Package flow documents them.
const (
	MaxFlowSteps       = 1 << 20
	MaxFlowQueues      = 1024
	MaxFlowIDBytes     = 100
	MaxStepNameBytes   = route.MaxNameBytes - MaxFlowIDBytes - 1
	MaxStepAfter       = 4096 // of one step, and of all steps in one command
	MaxFlowResultBytes = 64 << 20
	MaxEndedFlowBytes  = 128 << 20
	MinDoneStepBytes   = 128 << 20 // FlowBroker.MaxDoneBytes is this or the memory limit, whichever is more
	FlowOpenTimeout    = time.Hour
)

// FlowHeader holds the id of the flow that a message is a step of. The id of the message is StepID.
const FlowHeader = "bourse.flow"

// FlowRunHeader holds FlowAddition.Run. A dead letter can outlive its flow, and must not count for a later flow with the same id.
const FlowRunHeader = "bourse.flow.run"

// runKey identifies a flow in notices and links. No flow has it as the key of its id, since that has no slash.
func runKey(flow string, run int64) IDKey {
	return KeyOf(wire.AppendVarint(append([]byte(flow), '/'), run))
}

// The names of the two steps that run when all others have ended.
const (
	StepOnSuccess = "OnSuccess"
	StepOnEnd     = "OnEnd"
)

// StepID returns the message id of a step.
func StepID(flow, step string) string { return flow + "/" + step }

// StepKey identifies a step in its flow: the number that is its name, or else 63 bits of the hash of its name with the top bit set. The
// jobs of a batch are numbered, so that they need no memory for names.
type StepKey uint64

const namedStep StepKey = 1 << 63

var keyOnSuccess, keyOnEnd = stepKeyOf(StepOnSuccess), stepKeyOf(StepOnEnd)

func stepKeyOf(name string) StepKey {
	if name != "" && name[0] >= '1' && name[0] <= '9' {
		if n, err := strconv.ParseUint(name, 10, 32); err == nil {
			return StepKey(n)
		}
	}
	return StepKey(hashName(name)) | namedStep
}

func (k StepKey) isCallback() bool { return k == keyOnSuccess || k == keyOnEnd }

// FlowPolicy says what a flow does when a step dies.
type FlowPolicy uint8

const (
	FlowWaits     FlowPolicy = iota // for the replay of the dead letter
	FlowCancels                     // the steps that have not ended
	FlowContinues                   // as if the step had succeeded
)

// FlowSettings are fixed when a flow begins.
type FlowSettings struct {
	Name      string
	Policy    FlowPolicy
	Retention time.Duration
	Digest    uint64 // of its steps, by which a repeated start is told from another flow; 0: they come as a stream
}

// FlowAddition adds steps to a flow. It is idempotent: steps that the flow has already are skipped.
type FlowAddition struct {
	Flow string
	FlowSettings
	Parent string // the running step that adds them; "": they come from the submitter, and begin the flow if there is none
	Before int    // steps that the submitter has sent earlier; if the flow has fewer, an addition was lost
	Close  bool   // the submitter has no more steps
	Steps  []NewStep

	Run     int64 // tells the flow from others that have had its id; drawn at random for a new flow
	Resumes bool  // Run is that of a flow which existed, so it must not begin another
}

// NewStep is a step without its message.
type NewStep struct {
	Name, Kind string
	After      []string      // steps with the same parent that were added before it
	Delay      time.Duration // from its release
}

// checkFlowID returns an *InvalidError unless id can name a flow.
func checkFlowID(id string) *engine.InvalidError {
	switch {
	case len(id) > MaxFlowIDBytes:
		return engine.Invalid("ID", "has %d bytes, the limit is %d", len(id), MaxFlowIDBytes)
	case strings.Contains(id, "/"):
		return engine.Invalid("ID", "is %q; a flow's ID cannot contain a slash, which separates it from the step in a job's ID", id)
	}
	return route.ValidateName("ID", id)
}

// checkStepName returns an *InvalidError unless name can name a step.
func checkStepName(field, name string) *engine.InvalidError {
	if len(name) > MaxStepNameBytes {
		return engine.Invalid(field, "has %d bytes, the limit is %d", len(name), MaxStepNameBytes)
	}
	return route.ValidateName(field, name)
}

// Check returns an *InvalidError if a breaks a rule that does not depend on the flow's state.
func (a *FlowAddition) Check() *engine.InvalidError {
	if err := checkFlowID(a.Flow); err != nil {
		return err
	}
	if err := route.ValidateKey("Name", a.Name); err != nil {
		return err
	}
	switch {
	case a.Policy > FlowContinues:
		return engine.Invalid("OnDead", "is %d, which is not a valid policy", a.Policy)
	case a.Retention < 0 || a.Retention > MaxStatusWindow || a.Retention == 0 && a.Parent == "":
		return engine.Invalid("Retention", "is %v, want more than 0 and at most %v", a.Retention, MaxStatusWindow)
	case a.Before < 0 || a.Before > MaxFlowSteps || len(a.Parent) > MaxStepNameBytes || a.Parent != "" && a.Close:
		return engine.Invalid("Steps", "continue a flow that cannot exist")
	}
	for i := range a.Steps {
		if err := a.Steps[i].Check(); err != nil {
			return err
		}
	}
	return nil
}

// Check returns an *InvalidError if s breaks a rule by itself.
func (s *NewStep) Check() *engine.InvalidError {
	if err := checkStepName("Step.Name", s.Name); err != nil {
		return err
	}
	switch {
	case len(s.Kind) > route.MaxNameBytes:
		return engine.Invalid("Kind.Name", "has %d bytes, the limit is %d", len(s.Kind), route.MaxNameBytes)
	case s.Delay < 0 || s.Delay > MaxDelay:
		return engine.Invalid("Message.Delay", "is %v, want 0 to %v", s.Delay, time.Duration(MaxDelay))
	case len(s.After) > MaxStepAfter:
		return engine.Invalid("Step.After", "of %q names %d steps, the limit is %d; use OnSuccess or OnEnd to wait for more", s.Name,
			len(s.After), MaxStepAfter)
	}
	for _, name := range s.After {
		if err := checkStepName("Step.After", name); err != nil {
			return err
		}
	}
	return nil
}

// AppendTo appends a CmdFlowAdd, for the replica of ParkingQueue. parts has a message for each step, encoded as an enqueue to one queue
// without header. The answer is AnswerOK, AnswerTargetGone, AnswerError, or AnswerStale if Run or StepChecks.Sum does not fit the
// flow that has the id now.
//
//	head      length and bytes: flow, name, policy, retention, parent, digest, run, resumes, before, close, count; then for each step
//	          name, kind, delay, count, and the names that it comes after; then the StepChecks, unless checks is nil
//	messages  as in a transaction
func (a *FlowAddition) AppendTo(dst []byte, at Instant, checks *StepChecks, parts [][]byte) []byte {
	head := append(wire.AppendString(wire.AppendString(make([]byte, 0, 512), a.Flow), a.Name), byte(a.Policy))
	head = wire.AppendString(wire.AppendUvarint(head, uint64(a.Retention)), a.Parent)
	head = wire.AppendBool(wire.AppendVarint(wire.AppendUvarint(head, a.Digest), a.Run), a.Resumes)
	head = wire.AppendUvarint(wire.AppendBool(wire.AppendUvarint(head, uint64(a.Before)), a.Close), uint64(len(a.Steps)))
	for i := range a.Steps {
		s := &a.Steps[i]
		head = wire.AppendUvarint(wire.AppendString(wire.AppendString(head, s.Name), s.Kind), uint64(s.Delay))
		head = wire.AppendUvarint(head, uint64(len(s.After)))
		for _, name := range s.After {
			head = wire.AppendString(head, name)
		}
	}
	if checks != nil {
		head = checks.appendTo(head)
	}
	return appendParts(wire.AppendBytes(AppendHeader(dst, CmdFlowAdd, at), head), parts)
}

func appendParts(dst []byte, parts [][]byte) []byte {
	dst = wire.AppendUvarint(dst, uint64(len(parts)))
	for _, p := range parts {
		dst = wire.AppendBytes(dst, p)
	}
	return dst
}

func decodeFlowAddition(ref engine.Ref, r *wire.Reader) (a checkedAddition, messages []stepMessage) {
	head := wire.NewReader(r.Bytes())
	a.Flow = head.String()
	a.Name = head.String()
	a.Policy = FlowPolicy(head.Byte())
	a.Retention = time.Duration(head.Uvarint())
	a.Parent = head.String()
	a.Digest = head.Uvarint()
	a.Run = head.Varint()
	a.Resumes = head.Bool()
	a.Before = int(decodeUint32(&head))
	a.Close = head.Bool()
	a.Steps = make([]NewStep, min(head.Count(4), MaxParts))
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
		a.checks = decodeStepChecks(&head, len(a.Steps))
	}
	messages = decodeStepMessages(ref, r)
	if head.Done() != nil || len(messages) != len(a.Steps) || edges > MaxStepAfter || a.Check() != nil {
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
	queue QueueID
	ref   engine.Ref // 0: Repair has found it corrupt
	head  string     // its attributes and its id as they are encoded, because the machine cannot read the log later
	kind  string     // for the listing of its outcome
	delay time.Duration
	size  uint32
	part  uint8
}

func decodeStepMessages(ref engine.Ref, r *wire.Reader) []stepMessage {
	n := r.Count(1)
	if n > MaxParts {
		r.Fail()
		return nil
	}
	messages := make([]stepMessage, n)
	for i := range messages {
		b := r.Bytes()
		part := wire.NewReader(b)
		targets, queue := part.Count(1), QueueID(part.Uvarint())
		from := len(b) - part.Len()
		a, ok := decodeStepHead(&part)
		if !ok || targets != 1 || queue <= ParkingID {
			r.Fail()
			return nil
		}
		head := string(b[from : len(b)-part.Len()])
		messages[i] = stepMessage{queue: queue, ref: ref, head: head, size: a.Plain(len(b)), part: uint8(i + 1)}
	}
	return messages
}

// decodeStepHead reads a stepMessage.head, and reports whether a step can have it.
func decodeStepHead(r *wire.Reader) (a attributes, ok bool) {
	a.decode(r)
	r.Bytes()
	return a, r.Err() == nil && a.flags&(flagGivenID|flagDeaths|flagStamp) == flagGivenID
}

// The operations of a CmdFlow, which is one of these bytes and its arguments.
const (
	flowCancel byte = iota + 1
	flowLose
	flowPaid
)

// AppendFlowCancel appends a command that cancels a flow. The answer is AnswerOK or AnswerAbsent.
func AppendFlowCancel(dst []byte, at Instant, id string) []byte {
	return KeyOf([]byte(id)).appendTo(append(AppendHeader(dst, CmdFlow, at), flowCancel))
}

// AppendFlowLose appends a command that tells the flows that a queue of another Raft group was deleted.
func AppendFlowLose(dst []byte, at Instant, queue QueueID) []byte {
	return wire.AppendUvarint(append(AppendHeader(dst, CmdFlow, at), flowLose), uint64(queue))
}

// AppendPaid appends a command that ends p in its source, since its target has it.
func (p *Parcel) AppendPaid(dst []byte, at Instant) []byte {
	dst = append(AppendHeader(dst, CmdFlow, at), flowPaid)
	return wire.AppendUvarint(wire.AppendUvarint(dst, uint64(p.From)), p.number)
}

// applyFlow is Apply for the commands of flows. r is behind the header.
func (m *Machine) applyFlow(kind CommandKind, ref engine.Ref, r *wire.Reader, out []Effect) (res Applied, _ []Effect) {
	if kind == CmdParcel {
		return m.takeParcel(ref, r, out)
	}
	if kind == CmdFlowAdd {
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
		key := decodeKey(r)
		mustDecode(kind, r.Done())
		if g := m.graph(); g == nil || !g.cancel(key) {
			res.Answer.Code = AnswerAbsent
		}
	case flowLose:
		id := QueueID(r.Uvarint())
		mustDecode(kind, r.Done())
		if g := m.graph(); g != nil {
			g.lose(id)
		}
	case flowPaid:
		from, number := QueueID(r.Uvarint()), r.Uvarint()
		mustDecode(kind, r.Done())
		out = m.at(from).paid(number, out)
	default:
		mustDecode(kind, wire.ErrMalformed)
	}
	return res, out
}
