package flowgraph

import (
	"math"
	"math/bits"
	"slices"
	"time"

	"github.com/boursemq/bourse/internal/btree"
	"github.com/boursemq/bourse/internal/logapi"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/wire"
)

// The section of flows in a snapshot. Each list is its length and its elements in order.
//
//	batches
//	outboxes  to, lost, number, the events of the batch, the waiting events; an event of a step is followed by its message
//	links     first, live, step, flow, replayed
//	sweeps    flow, from, below
//	in ParkingQueue only: last, then
//	flows     number, id, name, policy, retention, digest, run, began, at, phase, stopping, cancelled, failed, unfinished, queues
//	steps     flow, key, queue, state, open, adds, whether more follows: name, kind, parent, order, after
//	held      flow, key, delay, kind, message: ref, part, size (see appendSize), head
//	texts     flow, key, text
//	edges     flow, from, inner, order, to
//	tasks    kind, flow, key, queue
//
// If graph.checked, last is preceded by checkedGraph, broker and resumed. Each flow then ends with its sum and its trimState, and each step
// with its fingerprint.
//
// snapshotrecovery.go has what an extended State adds. The other counts follow from the steps and the edges.

// checkedGraph marks a graph with fingerprints in a snapshot. No flow can have this number.
const checkedGraph = math.MaxUint64

// Checked reports whether g has state that came with machine.RulesFlowChecks. g may be nil.
func (g *Graph) Checked() bool { return g != nil && (g.broker != model.FlowBroker{} || g.resumed != 0) }

// ref translates a ref to the log that the snapshot is for. It leaves 0 unchanged, which stands for a corrupt message.
func (w *writer) ref(ref logapi.Ref) uint64 {
	if ref != 0 && w.moved != nil {
		ref = w.moved(ref)
	}
	return uint64(ref)
}

// writeList writes the elements of a tree or a slice.
func writeList[T any](w *writer, n int, all func(func(T) bool), one func([]byte, T) []byte) {
	*w.buf = wire.AppendUvarint(*w.buf, uint64(n))
	all(func(x T) bool {
		*w.buf = one(*w.buf, x)
		return w.room()
	})
}

func writeTree[T any](w *writer, t *btree.Tree[T], one func([]byte, T) []byte) {
	writeList(w, btree.Len(t), btree.All(t), one)
}

func writeSlice[T any](w *writer, s []T, one func([]byte, T) []byte) {
	writeList(w, len(s), slices.Values(s), one)
}

// writer is where a view of a State is written.
type writer struct {
	buf   *[]byte
	room  func() bool
	moved func(logapi.Ref) logapi.Ref

	extended bool
}

// View returns a function that appends s, as it is now, to a snapshot. The function may run on another goroutine while s changes. It calls
// room after each element, and cuts a list short if room returns false. Unless moved is nil, it translates each ref to another log.
func (s *State) View() func(buf *[]byte, room func() bool, moved func(logapi.Ref) logapi.Ref) {
	batches, links, sweeps := s.lastBatch, btree.Clone(s.links.byNumber), s.links.sweeps
	outboxes := make([]Outbox, 0, len(s.outboxes))
	for _, o := range s.outboxes {
		if !o.unused() {
			outboxes = append(outboxes, *o)
		}
	}
	extended, writeRecovery := s.extended, s.viewQueueRecovery()
	var g *Graph
	if now := s.graph; now != nil {
		g = &Graph{
			last: now.last, flows: btree.Clone(now.flows), steps: btree.Clone(now.steps), held: btree.Clone(now.held),
			texts: btree.Clone(now.texts), edges: btree.Clone(now.edges), tasks: now.tasks, broker: now.broker, resumed: now.resumed,
			kept: btree.Clone(now.kept), copies: btree.Clone(now.copies), blockers: btree.Clone(now.blockers),
		}
	}
	return func(buf *[]byte, room func() bool, moved func(logapi.Ref) logapi.Ref) {
		w := &writer{buf: buf, room: room, moved: moved, extended: extended}
		*w.buf = wire.AppendUvarints(*w.buf, batches, uint64(len(outboxes)))
		for _, o := range outboxes {
			*w.buf = wire.AppendUvarints(*w.buf, uint64(o.to), wire.Bit(o.lost), o.number)
			writeSlice(w, o.batch, w.appendEvent)
			writeSlice(w, o.waiting, w.appendEvent)
		}
		writeTree(w, links, func(b []byte, x link) []byte {
			b = wire.AppendBool(x.flow.AppendTo(wire.AppendUvarints(b, x.first, x.live, uint64(x.step))), x.replayed)
			return w.appendExtension(b, wire.Bit(x.keep))
		})
		writeSlice(w, sweeps, func(b []byte, s sweep) []byte {
			return w.appendExtension(wire.AppendUvarints(s.flow.AppendTo(b), s.from, s.below), wire.Bit(s.keep), wire.Bit(s.confirm))
		})
		if extended {
			writeRecovery(w)
		}
		if g != nil {
			g.write(w)
		}
	}
}

// appendExtension appends numbers that only an extended State has.
func (w *writer) appendExtension(dst []byte, numbers ...uint64) []byte {
	if !w.extended {
		return dst
	}
	return wire.AppendUvarints(dst, numbers...)
}

func (w *writer) appendHeld(dst []byte, h heldStep) []byte {
	dst = w.appendExtension(h.appendTo(dst), wire.Bit(h.exists()))
	if !h.exists() {
		return dst
	}
	return w.appendMessage(wire.AppendString(wire.AppendUvarint(dst, uint64(h.Delay)), h.Kind), &h.StepMessage)
}

// decodeHeld reads what appendHeld wrote, and also returns the step.
func (g *Graph) decodeHeld(r *wire.Reader, keep func(logapi.Ref)) (h heldStep, s step, valid bool) {
	h.stepID = decodeStepID(r)
	s, valid = btree.Get(g.steps, step{stepID: h.stepID})
	if g.home.extended && !r.Bool() {
		return h, s, valid
	}
	h.Queue = s.queue
	h.Delay = time.Duration(r.Uvarint())
	h.Kind = r.String()
	h.decode(r, keep)
	return h, s, valid && h.Delay >= 0 && h.Delay <= model.MaxDelay
}

func (w *writer) appendEvent(dst []byte, n Event) []byte {
	dst = n.appendTo(dst)
	if n.Kind == EventRelease {
		dst = w.appendMessage(dst, &n.Message)
	}
	return dst
}

func (w *writer) appendMessage(dst []byte, m *StepMessage) []byte {
	return wire.AppendString(appendSize(append(wire.AppendUvarint(dst, w.ref(m.Ref)), m.Part), m.Size, m.Overhead), m.Head)
}

func (m *StepMessage) decode(r *wire.Reader, keep func(logapi.Ref)) {
	m.Ref = logapi.Ref(r.Uvarint())
	m.Part = r.Byte()
	m.Size, m.Overhead = decodeSize(r)
	m.Head = r.String()
	head := wire.NewReader([]byte(m.Head))
	if _, ok := DecodeStepHead(&head); !ok || head.Done() != nil || m.Part == 0 {
		r.Fail()
	}
	if r.Err() == nil && m.Ref != 0 {
		keep(m.Ref)
	}
}

func (a stepID) appendTo(dst []byte) []byte { return wire.AppendUvarints(dst, a.flow, uint64(a.key)) }

func decodeStepID(r *wire.Reader) stepID { return stepID{r.Uvarint(), model.StepKey(r.Uvarint())} }

func (g *Graph) write(w *writer) {
	checked := g.Checked()
	if checked {
		*w.buf = wire.AppendVarint(g.broker.AppendTo(wire.AppendUvarint(*w.buf, checkedGraph)), int64(g.resumed))
	}
	*w.buf = wire.AppendUvarint(*w.buf, g.last)
	writeTree(w, g.flows, func(b []byte, f flow) []byte {
		b = append(wire.AppendString(wire.AppendString(wire.AppendUvarint(b, f.number), f.id), f.Name), byte(f.Policy))
		b = wire.AppendVarint(wire.AppendUvarint(wire.AppendVarint(b, int64(f.Retention)), f.Digest), f.run)
		b = wire.AppendVarint(wire.AppendVarint(b, int64(f.began)), int64(f.at))
		b = append(b, byte(f.phase))
		b = wire.AppendUvarints(b, wire.Bit(f.stopping), wire.Bit(f.cancelled), wire.Bit(f.failed), uint64(f.unfinished))
		b = model.AppendTargets(b, f.queues)
		if checked {
			b = f.trimState.appendTo(wire.AppendUint64(b, f.sum))
		}
		if w.extended {
			b = f.appendRecovery(b)
		}
		return b
	})
	writeTree(w, g.steps, func(b []byte, s step) []byte {
		b = s.appendTo(b)
		b = wire.AppendUvarints(b, uint64(s.queue), uint64(s.state), uint64(s.open), wire.Bit(s.adds), wire.Bit(s.details != nil))
		if a := s.details; a != nil {
			b = wire.AppendString(wire.AppendString(b, a.name), a.kind)
			b = wire.AppendUvarints(b, uint64(a.parent), uint64(a.order), uint64(len(a.after)))
			for _, key := range a.after {
				b = wire.AppendUvarint(b, uint64(key))
			}
		}
		if checked {
			b = wire.AppendUint64(b, s.fingerprint)
		}
		return w.appendExtension(b, uint64(s.marks))
	})
	writeTree(w, g.held, w.appendHeld)
	writeTree(w, g.texts, func(b []byte, t stepText) []byte { return wire.AppendString(t.appendTo(b), t.text) })
	writeTree(w, g.edges, func(b []byte, e edge) []byte {
		return wire.AppendUvarints(e.from.appendTo(b), wire.Bit(e.toChild), uint64(e.order), uint64(e.to))
	})
	writeSlice(w, g.tasks, func(b []byte, c task) []byte {
		return wire.AppendUvarint(c.at.appendTo(append(b, byte(c.kind))), uint64(c.queue))
	})
	if w.extended {
		g.writeRecovery(w)
	}
}

// readTree reads the elements of a tree, which must come in order. one decodes an element, and reports whether it is valid.
func readTree[T any](r *wire.Reader, t *btree.Tree[T], before func(a, b T) bool, one func() (T, bool)) {
	for range r.Count(2) {
		x, ok := one()
		if last, some := btree.Max(t); !ok || r.Err() != nil || some && !before(last, x) {
			r.Fail()
			return
		}
		btree.ReplaceOrInsert(t, x)
	}
}

// Decode reads what View wrote into s, which is the zero value. id is its queue, whose next message gets the number nextSeq. Decode calls
// keep for each reference to the log. extended is what Extended has returned.
func (s *State) Decode(r *wire.Reader, id model.QueueID, nextSeq uint64, extended bool, keep func(logapi.Ref)) {
	s.extended = extended
	s.lastBatch = r.Uvarint()
	for range r.Count(5) {
		o := &Outbox{to: model.QueueID(r.Uvarint()), lost: r.Bool(), number: r.Uvarint()}
		for _, list := range []*[]Event{&o.batch, &o.waiting} {
			for range r.Count(smallestEvent) {
				n := decodeEvent(r, o.to)
				if n.Kind == EventRelease {
					n.Message.Queue = o.to
					n.Message.decode(r, keep)
				}
				o.bytes = o.bytes + n.bytes()
				*list = append(*list, n)
			}
		}
		toItself := extended && id == model.ParkingID && o.to == id // about the dead letters that are parked
		if n := len(s.outboxes); n > 0 && s.outboxes[n-1].to >= o.to || (o.to == model.ParkingID) == (id == model.ParkingID) && !toItself ||
			o.number > s.lastBatch || (o.number == 0) != (len(o.batch) == 0) {
			r.Fail()
			return
		}
		s.outboxes = append(s.outboxes, o)
	}
	s.links.decode(r, nextSeq, extended)
	if extended {
		s.decodeQueueRecovery(r, nextSeq, keep)
	}
	if id == model.ParkingID {
		s.graph = newGraph(s)
		s.graph.decode(r, keep)
	}
	if r.Err() == nil && (s.graph != nil && !s.graph.derive() || slices.ContainsFunc(s.outboxes, (*Outbox).unused)) {
		r.Fail()
	}
}

func (l *links) decode(r *wire.Reader, next uint64, extended bool) {
	free := uint64(1) // the lowest number that the next link may have
	for range r.Count(20) {
		x := link{first: r.Uvarint(), live: r.Uvarint(), step: model.StepKey(r.Uvarint()), flow: model.DecodeIDKey(r), replayed: r.Bool()}
		x.keep = extended && r.Bool()
		if x.first < free || x.first >= next || x.live == 0 || x.flow == (model.IDKey{}) {
			r.Fail()
			return
		}
		l.put(x)
		free = x.first + uint64(bits.Len64(x.live))
	}
	for range r.Count(18) {
		w := sweep{flow: model.DecodeIDKey(r), from: r.Uvarint(), below: r.Uvarint()}
		w.keep = extended && r.Bool()
		w.confirm = extended && r.Bool()
		l.sweeps = append(l.sweeps, w)
	}
}

func (g *Graph) decode(r *wire.Reader, keep func(logapi.Ref)) {
	g.last = r.Uvarint()
	checked := g.last == checkedGraph
	if checked {
		g.broker = model.DecodeFlowBroker(r)
		g.resumed = model.Instant(r.Varint())
		g.last = r.Uvarint()
	}
	if checked != g.Checked() || g.last == checkedGraph {
		r.Fail()
	}
	readTree(r, g.flows, func(a, b flow) bool { return a.number < b.number }, func() (flow, bool) {
		f := flow{number: r.Uvarint(), id: r.String()}
		f.FlowSettings = model.FlowSettings{Name: r.String(), Policy: model.FlowPolicy(r.Byte()), Retention: time.Duration(r.Varint()),
			Digest: r.Uvarint()}
		f.run = r.Varint()
		f.began = model.Instant(r.Varint())
		f.at = model.Instant(r.Varint())
		f.phase = flowPhase(r.Byte())
		f.stopping = r.Bool()
		f.cancelled = r.Bool()
		f.failed = r.Bool()
		f.unfinished = model.DecodeUint32(r)
		f.queues = model.DecodeTargets(r)
		if checked {
			f.sum = r.Uint64()
			f.trimState = decodeTrimState(r)
		}
		if g.home.extended {
			f.decodeRecovery(r)
		}
		f.key = RunKey(f.id, f.run)
		f.bytes = int64(flowBytes + len(f.id) + len(f.Name))
		valid := (&model.FlowAddition{Flow: f.id, FlowSettings: f.FlowSettings}).Check() == nil
		return f, valid && g.index(&f) && f.number > 0 && f.number <= g.last && f.phase <= flowEnded
	})
	readTree(r, g.steps, func(a, b step) bool { return a.before(b.stepID) }, func() (step, bool) {
		s := step{stepID: decodeStepID(r), queue: model.QueueID(r.Uvarint()), state: model.StepState(r.Byte()), open: model.DecodeUint32(r)}
		s.adds = r.Bool()
		if r.Bool() {
			s.details = &stepDetails{name: r.String(), kind: r.String(), parent: model.StepKey(r.Uvarint()), order: model.DecodeUint32(r)}
			for range r.Count(1) {
				s.details.after = append(s.details.after, model.StepKey(r.Uvarint()))
			}
		}
		if checked {
			s.fingerprint = r.Uint64()
		}
		if g.home.extended {
			bits := r.Uvarint()
			s.marks = marks(bits)
			if bits > uint64(allMarks) {
				r.Fail()
			}
		}
		return s, s.state < model.StepStates && s.queue > model.ParkingID
	})
	readTree(r, g.held, func(a, b heldStep) bool { return a.before(b.stepID) }, func() (heldStep, bool) {
		h, s, ok := g.decodeHeld(r, keep)
		return h, ok && s.state == model.StepWaiting
	})
	readTree(r, g.texts, func(a, b stepText) bool { return a.before(b.stepID) }, func() (stepText, bool) {
		t := stepText{decodeStepID(r), r.String()}
		return t, len(t.text) <= model.MaxLargeValueBytes && btree.Has(g.steps, step{stepID: t.stepID})
	})
	readTree(r, g.edges, edge.before, func() (edge, bool) {
		e := edge{from: decodeStepID(r), toChild: r.Bool(), order: model.DecodeUint32(r), to: model.StepKey(r.Uvarint())}
		if h, ok := btree.Get(g.held, heldStep{stepID: stepID{e.from.flow, e.to}}); ok {
			h.waits++
			btree.ReplaceOrInsert(g.held, h)
		}
		return e, true
	})
	for range r.Count(4) {
		c := task{taskKind(r.Byte()), decodeStepID(r), model.QueueID(r.Uvarint())}
		g.addTask(c)
		if c.kind < taskRemoveEdges || c.kind > taskAuditCopies || c.kind > taskTrim && !g.home.extended {
			r.Fail()
		}
	}
	if g.home.extended {
		g.decodeRecovery(r, keep)
	}
}

// recount returns f with the counts that follow from its steps. It calls unended with the queue of each step that has not ended.
func (g *Graph) recount(f flow, unended func(model.QueueID)) (_ flow, valid bool) {
	f.counts = [model.StepStates]uint32{model.StepDone: f.forgotten}
	f.added = f.forgotten
	f.submitted = f.forgottenSubmitted
	f.results = 0
	f.done = 0
	f.asked = 0
	f.readers = 0
	f.bytes = int64(flowBytes + len(f.id) + len(f.Name))
	valid = true
	btree.AscendGreaterOrEqual(g.steps, step{stepID: stepID{flow: f.number}}, func(s step) bool {
		if s.flow != f.number {
			return false
		}
		f.counts[s.state] += uint32(wire.Bit(!f.IsCallback(s.key)))
		f.added = f.added + 1
		f.submitted = f.submitted + uint32(wire.Bit(s.parent() == 0))
		f.bytes = f.bytes + int64(stepBytes+s.details.bytes())
		g.countDone(&f, &s, 1)
		f.readers += uint32(wire.Bit(s.state != model.StepDone && s.mayAskForResults(&f)))
		if !s.state.Final() {
			unended(s.queue)
		}
		valid = (s.state.Final() || f.phase != flowEnded) &&
			(s.state != model.StepWaiting || btree.Has(g.held, heldStep{stepID: s.stepID})) &&
			(s.parent() == 0 || f.forgotten > 0 && (s.complete() || f.resumes > 0) ||
				btree.Has(g.steps, step{stepID: stepID{s.flow, s.parent()}}))
		return valid
	})
	btree.AscendGreaterOrEqual(g.texts, stepText{stepID: stepID{flow: f.number}}, func(t stepText) bool {
		if t.flow == f.number {
			f.bytes = f.bytes + int64(textBytes+len(t.text))
			f.results = f.results + int64(len(t.text))
		}
		return t.flow == f.number
	})
	g.recountRecovery(&f)
	return f, valid
}

// derive computes the fields that a snapshot leaves out, and reports whether the steps are consistent with their flows.
func (g *Graph) derive() (valid bool) {
	valid = true
	g.summary.countSteps(g.steps)
	for f := range btree.All(btree.Clone(g.flows)) {
		f, ok := g.recount(f, func(id model.QueueID) {
			if o := g.home.findOutbox(id); o != nil {
				o.users++
			} else {
				valid = false
			}
		})
		btree.ReplaceOrInsert(g.flows, f)
		if !ok {
			return false
		}
		g.reindex(&flow{}, &f)
		if f.phase == flowOpen {
			btree.ReplaceOrInsert(g.opens, f.timer())
		}
	}
	waiters := g.recountWaiters()
	for _, o := range g.home.outboxes {
		o.waiters = waiters[o.to]
		o.hadWaiters = o.waiters > 0
	}
	g.eachPin(func(id model.QueueID, jobs, copies int32) {
		if o := g.home.findOutbox(id); o != nil {
			o.jobs += jobs
			o.copies += copies
		} else {
			valid = false
		}
	})
	return valid
}

// Shift passes each time that a snapshot of s holds to move. Afterwards s is only good for writing that snapshot. s may be nil.
func (s *State) Shift(move func(...*model.Instant)) {
	if s == nil {
		return
	}
	for j := range btree.All(btree.Clone(s.saved)) {
		move(&j.ReadyAt)
		btree.ReplaceOrInsert(s.saved, j)
	}
	g := s.graph
	if g == nil {
		return
	}
	g.recent = flow{}
	shifted := newFlows()
	for f := range btree.All(g.flows) {
		move(&f.began, &f.at, &f.progressed, &f.deadline)
		btree.ReplaceOrInsert(shifted, f)
	}
	g.flows = shifted
	move(&g.resumed)
}
