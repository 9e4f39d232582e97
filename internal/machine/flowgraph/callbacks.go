package flowgraph

import (
	"github.com/boursemq/bourse/internal/btree"
	"github.com/boursemq/bourse/internal/model"
)

// fsyncState says whether the failure that releases OnFailure is known to be durable. A single process applies a reject before its fsync.
// If a power cut undid the reject after the compensation had run, the step could still succeed. So the broker confirms the failure with a
// durable command first. The values are part of the format.
type fsyncState uint8

const (
	fsyncNotNeeded fsyncState = iota
	fsyncAwaited
	fsyncConfirmed
)

// callbacks yields the callbacks that f has.
func (g *Graph) callbacks(f *flow) func(yield func(step) bool) {
	return func(yield func(step) bool) {
		for _, key := range [...]model.StepKey{model.KeyOnSuccess, model.KeyOnFailure, model.KeyOnEnd} {
			if !f.IsCallback(key) {
				continue
			}
			if s, ok := g.step(f, key); ok && !yield(s) {
				return
			}
		}
	}
}

// mayBeginCallbacks reports whether the callbacks of a flow whose steps are complete can begin. If OnFailure has to wait, it starts what
// OnFailure waits for.
func (g *Graph) mayBeginCallbacks(f *flow) bool {
	switch {
	case f.wish != resumeNone:
		return false
	case !f.OnFailure || !f.failed && !f.cancelled:
		return true
	}
	if s, ok := g.step(f, model.KeyOnFailure); !ok || s.state != model.StepWaiting {
		return true
	}
	g.stop(f) // with FlowContinues nothing has stopped it, and a replayed step may be in its queue
	if f.unconfirmed > 0 || f.handlers > 0 || f.moving > 0 || g.hasTask(f, taskStop) {
		return false
	}
	g.closeFlow(f, closedByOnFailure)
	if f.fsync == fsyncNotNeeded {
		f.fsync = fsyncAwaited
		g.effects = append(g.effects, Effect{Kind: FsyncAwaited})
	}
	return f.fsync == fsyncConfirmed
}

// AwaitsFsync reports whether the broker has to call for Fsynced. g may be nil.
func (g *Graph) AwaitsFsync() bool { return g != nil && btree.Len(g.unsynced) > 0 }

// Fsynced applies a command that was durable before it was applied, as were all before it. It releases OnFailure in up to Quantum flows.
func (g *Graph) Fsynced(now model.Instant) {
	g.now = now
	for n := 0; n < Quantum && g.AwaitsFsync(); n++ {
		first, _ := btree.Min(g.unsynced)
		f, _ := btree.Get(g.flows, flow{number: first.flow})
		f.fsync = fsyncConfirmed
		g.store(&f)
	}
	if g.AwaitsFsync() {
		g.effects = append(g.effects, Effect{Kind: FsyncAwaited})
	}
}

// beginCallbacks releases the callbacks that fit the outcome of the steps, and skips the others.
func (g *Graph) beginCallbacks(f *flow) {
	unsuccessful := f.failed || f.cancelled
	f.phase = flowCallbacks
	f.stopping = false
	f.stepsFailed = unsuccessful && f.recoverable
	for s := range g.callbacks(f) {
		if s.state != model.StepWaiting { // it has run before the flow was resumed
			continue
		}
		f.unfinished++
		switch {
		case s.key == model.KeyOnSuccess && unsuccessful, s.key == model.KeyOnFailure && !unsuccessful:
			g.unhold(f, s, model.StepSkipped)
		case s.key != model.KeyOnEnd || !f.OnFailure:
			g.releaseHeld(f, s)
		}
	}
}

// releaseOnEnd releases OnEnd of a flow with OnFailure, once that has ended or was skipped.
func (g *Graph) releaseOnEnd(f *flow) {
	if before, ok := g.step(f, model.KeyOnFailure); ok && !before.state.Final() {
		return
	}
	if s, ok := g.step(f, model.KeyOnEnd); ok && s.state == model.StepWaiting {
		g.releaseHeld(f, s)
	}
}

// giveUpCallbacks fails the callbacks that wait for a replay.
func (g *Graph) giveUpCallbacks(f *flow) {
	for s := range g.callbacks(f) {
		if s.state == model.StepDead {
			g.end(f, s, model.StepFailed, "")
		}
	}
}
