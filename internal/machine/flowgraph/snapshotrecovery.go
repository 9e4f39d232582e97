package flowgraph

import (
	"time"

	"github.com/boursemq/bourse/internal/btree"
	"github.com/boursemq/bourse/internal/logapi"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/wire"
)

// What an extended State adds to the format in snapshot.go:
//
//	each link       keep
//	each sweep      keep, confirm
//	after sweeps    letters   number, flow, step, target, rank; then from and below of their sweep
//	                saved     number, ref, part, size, level, ttl, ready at, group, retry, progress, label
//	                handlers  consumer, tag, flow, step, number
//	each flow       timeout, OnFailure, recoverable; if that is set: deadline, resumes, expired, incomplete, steps failed, resuming, wish,
//	                closed, fsync, holders, cause; unless that is 0: step, note, loss. resuming is 2 while the flow is reopening.
//	each step       marks
//	each held step  whether a message follows
//	after tasks     kept      like held
//	                copies    flow, key, queue, number, kind, value
//	                blockers  flow, key, lost

// viewQueueRecovery returns a function that writes the letters, the saved jobs and the handlers as they are now.
func (s *State) viewQueueRecovery() func(*writer) {
	all, from, below := btree.Clone(s.letters.all), s.letters.from, s.letters.below
	saved, handlers := btree.Clone(s.saved), btree.Clone(s.handlers)
	return func(w *writer) {
		writeTree(w, all, func(b []byte, x letter) []byte {
			return wire.AppendUvarints(x.flow.AppendTo(wire.AppendUvarints(b, x.number)), uint64(x.step), uint64(x.target), uint64(x.rank))
		})
		*w.buf = wire.AppendUvarints(*w.buf, from, below)
		writeTree(w, saved, func(b []byte, j SavedJob) []byte {
			b = append(wire.AppendUvarints(b, j.Number, w.ref(j.Ref)), j.Part)
			b = append(appendSize(b, j.Size, j.Overhead), j.Level)
			b = wire.AppendVarint(wire.AppendVarint(b, int64(j.TTL)), int64(j.ReadyAt))
			for _, text := range [...]string{j.Group, j.Retry, j.Progress, j.Label} {
				b = wire.AppendString(b, text)
			}
			return b
		})
		writeTree(w, handlers, func(b []byte, h handler) []byte {
			return wire.AppendUvarints(h.flow.AppendTo(wire.AppendUvarints(b, uint64(h.consumer), h.tag)), uint64(h.step), h.number)
		})
	}
}

func (s *State) decodeQueueRecovery(r *wire.Reader, nextSeq uint64, keep func(logapi.Ref)) {
	l := &s.letters
	l.all = newLetters()
	l.wanted = newLetters()
	readTree(r, l.all, func(a, b letter) bool { return a.number < b.number }, func() (letter, bool) {
		x := letter{r.Uvarint(), model.DecodeIDKey(r), model.StepKey(r.Uvarint()), model.QueueID(r.Uvarint()), decodeRank(r)}
		if x.target != 0 {
			btree.ReplaceOrInsert(l.wanted, x)
		}
		return x, x.number > 0 && x.number < nextSeq && x.flow != model.IDKey{}
	})
	l.from = r.Uvarint()
	l.below = r.Uvarint()
	s.saved = newSavedJobs()
	readTree(r, s.saved, func(a, b SavedJob) bool { return a.Number < b.Number }, func() (SavedJob, bool) {
		number, ref, part := r.Uvarint(), logapi.Ref(r.Uvarint()), r.Byte()
		size, overhead := decodeSize(r)
		j := SavedJob{
			Number: number, Ref: ref, Part: part, Size: size, Overhead: overhead, Level: r.Byte(),
			TTL: time.Duration(r.Varint()), ReadyAt: model.Instant(r.Varint()),
			Group: r.String(), Retry: r.String(), Progress: r.String(), Label: r.String(),
		}
		if r.Err() == nil && j.Ref != 0 {
			keep(j.Ref)
		}
		return j, j.Number > 0 && j.Number < nextSeq && j.TTL >= model.NoWait && j.TTL <= model.MaxDelay &&
			model.ValidRetry([]byte(j.Retry)) && model.ValidProgress([]byte(j.Progress))
	})
	s.handlers = newHandlers()
	readTree(r, s.handlers, handler.before, func() (handler, bool) {
		h := handler{model.ConsumerID(r.Uvarint()), r.Uvarint(), model.DecodeIDKey(r), model.StepKey(r.Uvarint()), r.Uvarint()}
		return h, h.number > 0 && h.flow != model.IDKey{}
	})
}

func (f *flow) appendRecovery(dst []byte) []byte {
	dst = wire.AppendUvarints(dst, uint64(f.Timeout), wire.Bit(f.OnFailure), wire.Bit(f.recoverable))
	if !f.recoverable {
		return dst
	}
	dst = wire.AppendUvarints(wire.AppendVarint(dst, int64(f.deadline)), uint64(f.resumes), wire.Bit(f.expired), wire.Bit(f.incomplete))
	dst = wire.AppendUvarints(dst, wire.Bit(f.stepsFailed), wire.Bit(f.resuming)+wire.Bit(f.reopening))
	dst = append(dst, byte(f.wish), byte(f.closed), byte(f.fsync))
	dst = model.AppendTargets(dst, f.holders)
	if f.reason == nil {
		return append(dst, byte(model.CauseNone))
	}
	dst = wire.AppendString(append(dst, byte(f.reason.Cause)), f.reason.Step)
	return append(wire.AppendString(dst, f.reason.Note), byte(f.reason.Loss))
}

func (f *flow) decodeRecovery(r *wire.Reader) {
	f.Timeout = time.Duration(r.Uvarint())
	f.OnFailure = r.Bool()
	if !r.Bool() {
		return
	}
	f.recovery = recovery{
		recoverable: true, deadline: model.Instant(r.Varint()), resumes: model.DecodeUint32(r), expired: r.Bool(), incomplete: r.Bool(),
		stepsFailed: r.Bool(),
	}
	resuming := r.Byte()
	f.resuming = resuming > 0
	f.reopening = resuming == 2
	f.wish = resumeMode(r.Byte())
	f.closed = closure(r.Byte())
	f.fsync = fsyncState(r.Byte())
	f.holders = model.DecodeTargets(r)
	cause := model.FlowCause(r.Byte())
	if cause != model.CauseNone {
		f.reason = &model.FlowReason{Cause: cause, Step: r.String(), Note: r.String(), Loss: model.LetterLoss(r.Byte())}
	}
	if resuming > 2 || f.wish > resumeAll || f.closed > closedByLimit || f.fsync > fsyncConfirmed || cause > model.CauseAbandoned {
		r.Fail()
	}
}

func (g *Graph) writeRecovery(w *writer) {
	writeTree(w, g.kept, w.appendHeld)
	writeTree(w, g.copies, func(b []byte, c jobCopy) []byte {
		return wire.AppendUvarint(append(wire.AppendUvarints(c.appendTo(b), uint64(c.queue), c.number), byte(c.kind)), uint64(c.value))
	})
	writeTree(w, g.blockers, func(b []byte, x blocker) []byte { return wire.AppendBool(x.appendTo(b), x.lost) })
}

func (g *Graph) decodeRecovery(r *wire.Reader, keep func(logapi.Ref)) {
	readTree(r, g.kept, func(a, b heldStep) bool { return a.before(b.stepID) }, func() (heldStep, bool) {
		h, s, ok := g.decodeHeld(r, keep)
		return h, ok && s.state > model.StepDone && h.exists()
	})
	readTree(r, g.copies, jobCopy.before, func() (jobCopy, bool) {
		c := jobCopy{stepID: decodeStepID(r), queue: model.QueueID(r.Uvarint()), number: r.Uvarint(), kind: copyKind(r.Byte())}
		c.value = model.DecodeUint32(r)
		return c, c.kind >= copyLetter && c.kind <= copyUnconfirmed && (c.number == 0) == (c.kind >= copyExpected)
	})
	readTree(r, g.blockers, blocker.before, func() (blocker, bool) {
		b := blocker{stepID: decodeStepID(r), lost: r.Bool()}
		s, ok := btree.Get(g.steps, step{stepID: b.stepID})
		b.queue = s.queue
		return b, ok
	})
}

// recountRecovery adds the kept jobs, the copies and the blockers of f to its totals.
func (g *Graph) recountRecovery(f *flow) {
	first := stepID{flow: f.number}
	f.recoveryTotals = recoveryTotals{}
	f.bytes += reasonBytes(f.reason)
	btree.AscendGreaterOrEqual(g.kept, heldStep{stepID: first}, func(h heldStep) bool {
		if h.flow == f.number {
			f.kept += keptBytes(h.Size)
		}
		return h.flow == f.number
	})
	btree.AscendGreaterOrEqual(g.copies, jobCopy{stepID: first}, func(c jobCopy) bool {
		if c.flow == f.number {
			f.countCopy(&c, 1)
		}
		return c.flow == f.number
	})
	btree.AscendGreaterOrEqual(g.blockers, blocker{stepID: first, lost: true}, func(b blocker) bool {
		if b.flow == f.number {
			f.blockers++
			f.bytes += blockerBytes
		}
		return b.flow == f.number
	})
}

// eachPin calls pin for each record that needs the outbox of a queue, so that the graph learns of its deletion.
func (g *Graph) eachPin(pin func(queue model.QueueID, jobs, copies int32)) {
	for h := range btree.All(g.kept) {
		pin(h.Queue, 1, 0)
	}
	for b := range btree.All(g.blockers) {
		pin(b.queue, 1, 0)
	}
	for c := range btree.All(g.copies) {
		pin(c.queue, 0, 1)
	}
}
