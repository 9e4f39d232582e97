package flowgraph

import (
	"cmp"
	"slices"
	"time"

	"github.com/boursemq/bourse/internal/btree"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/wire"
)

// A flow can run for months, for example while it waits for a replay, and no consumer can free its done steps. So done steps do not count
// against the memory limit, but against a limit of their own, FlowBroker.MaxDoneBytes. Beyond that limit a flow is trimmed: it forgets its
// done steps and their results, keeps their count, and continues.
//
// A result must reach the steps that wait for it, directly or through others. So while a flow has a step that may ask, it keeps its results
// and the steps that have added others, through which results are found. These have a second allowance of that size, and
// beyond it they count against the memory limit, which holds new steps back.

// trimState is the part of a flow that trimming needs.
type trimState struct {
	done               int64         // the part of bytes that a trim would free; derived from the steps
	asked              int64         // the part of done that has results or leads to them; likewise
	readers            uint32        // the steps with mayAskForResults that are not done; likewise
	progressed         model.Instant // when a step was last done, rounded down to progressUnit; 0: unknown
	forgotten          uint32        // done steps that were removed
	forgottenSubmitted uint32        // those of them without a parent
	lostResults        bool          // one of them had a result, or see noteDropped
	trimming           bool          // a taskTrim is under way
}

// progressUnit is coarse, so that a busy flow does not move among the trim candidates with each ack.
const progressUnit = model.Instant(time.Minute)

// largeCandidateBytes separates the flows that are worth trimming from those that would lose their results for little gain.
const largeCandidateBytes = 64 << 10

func (t *trimState) appendTo(dst []byte) []byte {
	dst = wire.AppendVarint(dst, int64(t.progressed))
	return wire.AppendUvarints(dst, uint64(t.forgotten), uint64(t.forgottenSubmitted), wire.Bit(t.lostResults), wire.Bit(t.trimming))
}

func decodeTrimState(r *wire.Reader) trimState {
	return trimState{
		progressed: model.Instant(r.Varint()), forgotten: model.DecodeUint32(r), forgottenSubmitted: model.DecodeUint32(r),
		lostResults: r.Bool(),
		trimming:    r.Bool(),
	}
}

// runningFlows sums up the flows that have not ended. It is derived from them.
type runningFlows struct {
	needed     int64                      // their bytes that no trim frees, which count against the memory limit
	done       int64                      // the bytes that trimming all candidates would free
	awaited    int64                      // their awaitedBytes
	candidates *btree.Tree[trimCandidate] // the flows that can be trimmed, in the order in which they will be
}

// trimCandidate is a flow with done steps. Large flows come first, and among them the one that has been stuck longest.
type trimCandidate struct {
	small      bool
	progressed model.Instant
	flow       uint64
}

var newTrimCandidates = btree.Maker(func(a, b trimCandidate) bool {
	bySize := cmp.Compare(wire.Bit(b.small), wire.Bit(a.small))
	return cmp.Or(bySize, cmp.Compare(b.progressed, a.progressed), cmp.Compare(b.flow, a.flow)) < 0
}, nil)

// share returns what f contributes to runningFlows. The candidate is the zero value if f cannot be trimmed.
func (f *flow) share() (needed, done int64, h trimCandidate) {
	if f.phase == flowEnded {
		return 0, 0, h
	}
	unfinishedStart := f.phase == flowOpen && f.Digest != 0 // its remaining steps may depend on the done ones
	done = f.done - f.awaitedBytes()
	if done == 0 || f.trimming || unfinishedStart || f.needsParents() {
		return f.bytes - f.done, 0, h
	}
	return f.bytes - f.done, done, trimCandidate{small: done < largeCandidateBytes, progressed: f.progressed, flow: f.number}
}

// mayAskForResults reports whether s waits for other steps.
func (s *step) mayAskForResults(f *flow) bool {
	return s.details != nil && (len(s.details.after) > 0 || s.details.parent != 0 || f.IsCallback(s.key))
}

// keepsResults reports whether a trim has to leave the results of f alone.
func (f *flow) keepsResults() bool { return f.recoverable && f.readers > 0 }

// awaitedBytes returns the part of the done steps of a running flow that no trim frees.
func (f *flow) awaitedBytes() int64 {
	if f.phase == flowEnded || !f.keepsResults() {
		return 0
	}
	return f.asked
}

// pinnedBytes returns what the running flows count against the memory limit.
func (g *Graph) pinnedBytes() int64 {
	if g.broker.MaxDoneBytes == 0 {
		return g.running.needed
	}
	return g.running.needed + max(0, g.running.awaited-g.broker.MaxDoneBytes)
}

// maxResultBytes returns the limit for the texts of f. Results that a step may ask for may take a quarter of the memory limit. If one flow
// could take it all, its own submitter would wait for ever.
func (g *Graph) maxResultBytes(f *flow) int64 {
	if f.keepsResults() {
		return max(model.MaxFlowResultBytes, g.broker.MaxDoneBytes/4)
	}
	return model.MaxFlowResultBytes
}

// noteDropped is called when the text of s exceeds maxResultBytes. It warns once of a result that a step may ask for.
func (g *Graph) noteDropped(f *flow, s *step) {
	isResult := s.state == model.StepDone || s.marks.outcome() == model.StepRunFinished
	if isResult && f.keepsResults() && !f.lostResults && g.Checked() {
		f.lostResults = true
		g.effects = append(g.effects, Effect{Kind: FlowResultDropped, ID: f.id})
	}
}

// needsParents reports whether f may have cancelled steps that will be reopened. Their parents look complete, but are needed to restore
// the order of the steps.
func (f *flow) needsParents() bool { return f.resuming || f.halted() && f.keepsJobs() }

// replace updates r after a flow has changed. before is the zero value for a new flow.
func (r *runningFlows) replace(before, after *flow) {
	hadNeeded, hadDone, was := before.share()
	needed, done, is := after.share()
	r.needed += needed - hadNeeded
	r.done += done - hadDone
	r.awaited += after.awaitedBytes() - before.awaitedBytes()
	if was != is && was != (trimCandidate{}) {
		btree.Delete(r.candidates, was)
	}
	if was != is && is != (trimCandidate{}) {
		btree.ReplaceOrInsert(r.candidates, is)
	}
}

// doneBytes returns how many bytes trimming s would free. A step whose added steps are not complete loses only its result.
func (g *Graph) doneBytes(f *flow, s *step) (n int64) {
	if s.state != model.StepDone || f.IsCallback(s.key) {
		return 0
	}
	t, hasText := btree.Get(g.texts, stepText{stepID: s.stepID})
	if s.open > 0 {
		return int64(len(t.text))
	}
	return int64(stepBytes+s.details.bytes()+len(t.text)) + textBytes*int64(wire.Bit(hasText))
}

// isAsked reports whether the doneBytes of s, which are n, belong to trimState.asked.
func (s *step) isAsked(n int64) bool { return s.adds || n > int64(stepBytes+s.details.bytes()) }

// countDone adds the doneBytes of s to the sums of f, or with a sign of -1 subtracts them.
func (g *Graph) countDone(f *flow, s *step, sign int64) {
	n := g.doneBytes(f, s)
	f.done += sign * n
	if s.isAsked(n) {
		f.asked += sign * n
	}
}

// noteDone counts a step that has just succeeded.
func (g *Graph) noteDone(f *flow, s *step) {
	g.countDone(f, s, 1)
	if g.broker.MaxDoneBytes > 0 {
		f.progressed = g.now - g.now%progressUnit
	}
}

// noteComplete counts an ended step whose last added step has just become complete.
func (g *Graph) noteComplete(f *flow, s *step) {
	before := *s
	before.open = 1
	g.countDone(f, &before, -1)
	g.countDone(f, s, 1)
}

func (g *Graph) mustTrim() bool {
	return g.broker.MaxDoneBytes > 0 && g.running.done > g.broker.MaxDoneBytes
}

func (g *Graph) startTrim() {
	h, _ := btree.Min(g.running.candidates)
	f, _ := btree.Get(g.flows, flow{number: h.flow})
	f.trimming = true
	g.store(&f)
	g.addTask(task{kind: taskTrim, at: stepID{flow: f.number}})
	g.effects = append(g.effects, Effect{Kind: FlowTrimmed, ID: f.id})
}

// trimNext trims the first step of f at or after at, and reports whether more may follow. It stops if the flow has ended meanwhile.
func (g *Graph) trimNext(f *flow, at *stepID) bool {
	s, ok := g.next(at)
	if !ok || s.flow != f.number || f.phase == flowEnded || f.needsParents() {
		f.trimming = false
		return false
	}
	g.trimStep(f, &s)
	f.trimming = at.flow == f.number
	return f.trimming
}

func (g *Graph) trimStep(f *flow, s *step) {
	freed := g.doneBytes(f, s)
	if freed == 0 || s.adds && slices.Contains(g.tasks, task{kind: taskComplete, at: s.stepID}) {
		return
	}
	if s.isAsked(freed) && f.keepsResults() {
		return
	}
	g.countDone(f, s, -1)
	f.bytes -= freed
	t, hadText := g.dropText(s.stepID)
	f.results -= int64(len(t.text))
	if s.open > 0 {
		btree.ReplaceOrInsert(g.texts, stepText{stepID: s.stepID})
		return
	}
	btree.Delete(g.steps, *s)
	f.forgotten++
	f.forgottenSubmitted += uint32(wire.Bit(s.parent() == 0))
	f.lostResults = f.lostResults || hadText
}
