package flowgraph

import (
	"time"

	"github.com/boursemq/bourse/internal/btree"
	"github.com/boursemq/bourse/internal/logapi"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/wire"
)

// StepMessage is the message of a step that is not in its queue yet.
type StepMessage struct {
	Queue    model.QueueID
	Ref      logapi.Ref // 0: Repair has found it corrupt
	Head     string     // its encoded attributes and id, kept because the machine cannot read the log later
	Kind     string     // for the listing of its outcome
	Delay    time.Duration
	Size     uint32
	Overhead uint32 // the part of Size that is not the body; 0: unknown
	Part     uint8
}

// exists reports whether m is not the zero value.
func (m *StepMessage) exists() bool { return m.Part != 0 }

func decodeStepMessages(ref logapi.Ref, r *wire.Reader) []StepMessage {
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
		size := a.UncompressedSize(len(b))
		messages[i] = StepMessage{Queue: queue, Ref: ref, Head: head, Size: size, Overhead: overheadOf(b[from:], size), Part: uint8(i + 1)}
	}
	return messages
}

// overheadOf returns the overhead of an encoded message, whose size is given.
func overheadOf(message []byte, size uint32) uint32 {
	r := wire.NewReader(message)
	var a model.Attributes
	a.Decode(&r)
	return a.Overhead(size, r)
}

// appendSize appends the size and the overhead of a message as one number. Before machine.RulesTaggedState the overhead is always 0, so
// that number is the size.
func appendSize(dst []byte, size, overhead uint32) []byte {
	return wire.AppendUvarint(dst, uint64(overhead)<<32|uint64(size))
}

func decodeSize(r *wire.Reader) (size, overhead uint32) {
	both := r.Uvarint()
	size = uint32(both)
	overhead = uint32(both >> 32)
	if overhead > size {
		r.Fail()
	}
	return size, overhead
}

// DecodeStepHead reads a StepMessage.Head, and reports whether it is valid for a step.
func DecodeStepHead(r *wire.Reader) (a model.Attributes, ok bool) {
	a.Decode(r)
	r.Bytes()
	return a, r.Err() == nil && a.Flags&(model.FlagGivenID|model.FlagDeaths|model.FlagStamp) == model.FlagGivenID
}

// EachMessage calls change with the message of each step that is not in its queue yet, or is kept for a retry, and keeps the resulting Ref.
// own is the queue of s. No View of s may be in use. s may be nil.
func (s *State) EachMessage(own model.QueueID, change func(*StepMessage)) {
	if s == nil {
		return
	}
	for j := range btree.All(btree.Clone(s.saved)) {
		m := StepMessage{Queue: own, Ref: j.Ref, Size: j.Size, Overhead: j.Overhead, Part: j.Part}
		change(&m)
		if m.Ref != j.Ref {
			j.Ref = m.Ref
			btree.ReplaceOrInsert(s.saved, j)
		}
	}
	g := s.graph
	if g == nil {
		return
	}
	for _, tree := range [...]*btree.Tree[heldStep]{g.held, g.kept} {
		for h := range btree.All(btree.Clone(tree)) {
			was := h.Ref
			change(&h.StepMessage)
			if h.Ref != was {
				btree.ReplaceOrInsert(tree, h)
			}
		}
	}
	for _, o := range s.outboxes {
		for _, list := range [...][]Event{o.batch, o.waiting} {
			for i := range list {
				if list[i].Kind == EventRelease {
					change(&list[i].Message)
				}
			}
		}
	}
}
