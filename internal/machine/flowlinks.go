package machine

import (
	"bytes"
	"cmp"
	"math/bits"
	"slices"

	"github.com/boursemq/bourse/internal/btree"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/route"
	"github.com/boursemq/bourse/internal/wire"
)

// links says which messages of a queue are steps of flows. A message loses its link when it is acked, dies or is removed, and its flow
// gets a notice of that in the same command.
//
// Invariants, tested by check:
//  1. Both trees hold the same links, and each link has a message.
//  2. A linked message is ready, delayed or unacked, unless a sweep for a purge has yet to reach it.
type links struct {
	byNumber *btree.Tree[link] // nil, as byFlow is, until there is a link
	byFlow   *btree.Tree[keyed]
	sweeps   []sweep // in order
}

// link is for up to 64 messages whose numbers and step keys rise together, as in a batch.
type link struct {
	first    uint64 // the number of the message of bit 0
	live     uint64
	step     model.StepKey // of bit 0
	flow     model.IDKey
	replayed bool // it is for one message, which has died before
}

const LinkSpan = 64

// sweep ends the links of the messages with numbers from from to below: it cancels those of a flow, or with the zero key reports those
// that a long purge has set aside.
type sweep struct {
	flow        model.IDKey
	from, below uint64
}

var newLinks = btree.Maker(func(a, b link) bool { return b.first < a.first }, nil)

func (l *links) put(x link) {
	makeTree(&l.byNumber, newLinks)
	makeTree(&l.byFlow, newTrackedKeys)
	if _, had := btree.ReplaceOrInsert(l.byNumber, x); !had {
		btree.ReplaceOrInsert(l.byFlow, keyed{x.flow, x.first})
	}
}

// link makes the message that has just arrived a step.
func (q *Queue) link(flow model.IDKey, step model.StepKey, replayed bool) {
	l, number := &q.flowState().links, q.NextSeq-1
	if btree.Len(l.byNumber) > 0 && !replayed {
		x, _ := btree.Max(l.byNumber)
		if d := number - x.first; d < LinkSpan && x.flow == flow && x.step+model.StepKey(d) == step && !x.replayed {
			x.live |= 1 << d
			btree.ReplaceOrInsert(l.byNumber, x)
			return
		}
	}
	l.put(link{number, 1, step, flow, replayed})
}

// HasSteps reports whether a message of q is a step of a flow.
func (q *Queue) HasSteps() bool { return q.flows != nil && btree.Len(q.flows.links.byNumber) > 0 }

// endStep tells the flow of e, if it has one, that e is leaving the queue. q.flows is not nil.
func (q *Queue) endStep(e *Entry, kind EventKind, text string) {
	if btree.Len(q.flows.links.byNumber) > 0 {
		q.unlink(q.number(*e), kind, text)
	}
}

// stepDied is endStep for a message that dies. Without a dead letter there is nothing to replay.
func (q *Queue) stepDied(e *Entry, reason model.DeathReason, note string, dropped bool) {
	kind := EventDead
	if dropped {
		kind = EventDropped
	}
	q.endStep(e, kind, cmp.Or(model.ClipNote(note), reason.String()))
}

// find returns the link of the message with a number, if that is a step.
func (l *links) find(number uint64) (x link, ok bool) {
	btree.DescendLessOrEqual(l.byNumber, link{first: number}, func(found link) bool { x = found; return false })
	d := number - x.first
	return x, d < LinkSpan && x.live&(1<<d) != 0
}

func (q *Queue) isStep(e Entry) bool {
	if !q.HasSteps() {
		return false
	}
	_, ok := q.flows.links.find(q.number(e))
	return ok
}

func (q *Queue) unlink(number uint64, kind EventKind, text string) {
	l := &q.flows.links
	x, ok := l.find(number)
	if !ok {
		return
	}
	d := number - x.first
	x.live &^= 1 << d
	if x.live != 0 {
		btree.ReplaceOrInsert(l.byNumber, x)
	} else {
		btree.Delete(l.byNumber, x)
		btree.Delete(l.byFlow, keyed{x.flow, x.first})
	}
	q.send(model.ParkingID, Event{Kind: kind, Flow: x.flow, Step: x.step + model.StepKey(d), Replayed: x.replayed, Text: text})
}

// takeStep accepts the message of a released step. The length limits do not refuse it, since its flow was confirmed. Dedup ignores it, so
// that it is no duplicate, and no duplicate replaces it.
func (m *Machine) takeStep(q *Queue, n *Event, out []Effect) []Effect {
	r := wire.NewReader([]byte(n.Message.Head))
	var a model.Attributes
	a.Decode(&r)
	a.Part = n.Message.Part
	if n.Message.Delay > 0 {
		a.ReadyAt = m.Now + model.Instant(n.Message.Delay)
		a.Flags = a.Flags &^ model.FlagTimeOfDay
	} else if a.ReadyAt != 0 {
		m.onMachineTime(&a)
	}
	before, _ := q.Length()
	first := q.NextSeq
	q.enqueue(n.Message.Ref, n.Message.Size, &a)
	if q.status != nil {
		q.track(idKey(&a, r))
		if q.Def.Status.List {
			q.setLabel(newLabel(r.String(), n.Message.Kind))
		}
	}
	q.link(n.Flow, n.Step, false)
	if q.Def.Evicts() {
		out = m.evict(q, before, first, m.advance(q, out))
	}
	return out
}

// relink links the dead letter that has just arrived, if it is a step that has died in this queue. r is behind its attributes.
func (q *Queue) relink(a *model.Attributes, r wire.Reader) {
	if q.flows != nil {
		e := model.Envelope{Attributes: *a}
		e.DecodeAfterAttributes(&r)
		q.relinkDecoded(&e)
	}
}

func (q *Queue) relinkDecoded(e *model.Envelope) {
	if q.flows == nil || q.Def.ID == model.ParkingID || !bytes.Contains(e.Headers, []byte(model.FlowHeader)) {
		return
	}
	headers, _ := route.DecodeHeaders(e.Headers) // without them it is no step
	deaths, _ := model.DecodeDeaths(e.Deaths)    // likewise
	flow, name, ok := model.StepOf(string(e.ID), headers)
	if ok && slices.ContainsFunc(deaths, func(d model.Death) bool { return d.Queue == q.Def.DeclaredName() }) {
		key, step := RunKey(flow, model.RunOf(headers)), model.StepKeyOf(name)
		q.link(key, step, true)
		q.send(model.ParkingID, Event{Kind: EventReplayed, Flow: key, Step: step, Replayed: true})
	}
}

// startSweep starts a sweep of the messages that q has now.
func (q *Queue) startSweep(flow model.IDKey) {
	if q.HasSteps() {
		q.flows.links.sweeps = append(q.flows.links.sweeps, sweep{flow: flow, below: q.NextSeq})
		q.listFlows()
	}
}

// sweepLinks sweeps one link, and returns the units of work. What is left of the sweep goes behind the others.
func (q *Queue) sweepLinks(out []Effect) (did int, _ []Effect) {
	l := &q.flows.links
	s := l.sweeps[0]
	l.sweeps = l.sweeps[1:]
	if len(l.sweeps) == 0 {
		l.sweeps = nil
	}
	purged := s.flow == model.IDKey{}
	var x link
	if purged {
		btree.AscendGreaterOrEqual(l.byNumber, link{first: s.from}, func(found link) bool { x = found; return false })
	} else {
		btree.AscendGreaterOrEqual(l.byFlow, keyed{s.flow, s.from}, func(k keyed) bool {
			if k.key == s.flow {
				x, _ = btree.Get(l.byNumber, link{first: k.seq})
			}
			return false
		})
	}
	if x.live == 0 || x.first >= s.below {
		return 1, out
	}
	s.from = x.first + 1
	l.sweeps = append(l.sweeps, s)
	if purged { // one look at all unacked messages, where Locate would take one for each message that is gone
		for _, dv := range q.ledger.slots {
			if dv != nil && q.number(dv.Entry)-x.first < LinkSpan {
				x.live &^= 1 << (q.number(dv.Entry) - x.first)
			}
		}
		did += len(q.ledger.slots) / LinkSpan
	}
	for ; x.live != 0; x.live &= x.live - 1 {
		number := x.first + uint64(bits.TrailingZeros64(x.live))
		did++
		if number >= s.below {
			break
		}
		if purged {
			if _, e, ok := q.searchIndexed(q.seqOf(number)); !ok || q.number(e) != number {
				q.unlink(number, EventCancelled, "")
			}
		} else if p, _, ok := q.Locate(model.Position{Seq: number}); ok { // else it is left to the sweep of a purge
			out = q.cancelAt(p, true, out)
		}
	}
	return did + 1, out
}
