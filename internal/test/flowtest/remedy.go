package flowtest

import (
	"context"
	"errors"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/flow"
)

// remedy says what becomes of the victim of a graph, which is its only step that dies. The operator acts when it sees the dead letter in
// the parking queue, and the dead letter stays there until the action has had its effect. So a crash of the operator changes no outcome.
type remedy int

const (
	noRemedy     remedy = iota
	retryFailed         // the victim stops the flow, and Retry resumes it
	skipFailed          // the same with Skip
	skipAwaited         // the flow waits for the victim, and Skip gives it up
	loseLetter          // the flow waits for it, and its dead letter is cancelled
	awaitTimeout        // the flow waits for it until its Timeout
	doWithout           // it is optional
	remedies
)

// maxAtomicSteps is how many steps Start stores in one commit, if the flow has three callbacks.
const maxAtomicSteps = 252

func (g *graph) drawRemedy(rng *rand.Rand) {
	g.victim = g.steps[rng.IntN(len(g.steps))]
	g.victim.deaths = 1
	g.remedy = 1 + remedy(rng.IntN(int(remedies-1)))
	if g.resumes() && (g.batch || len(g.submitted) > maxAtomicSteps) { // the failure would refuse the rest of the submission
		g.remedy = skipAwaited
	}
	g.stops = g.remedy == loseLetter || g.remedy == awaitTimeout
	if g.remedy == awaitTimeout {
		g.timeout = time.Duration(1+rng.IntN(200)) * time.Millisecond
	}
}

// resumes reports whether g fails first, and then succeeds.
func (g *graph) resumes() bool { return g.remedy == retryFailed || g.remedy == skipFailed }

// cancelsReleased reports whether g may cancel steps that it has released.
func (g *graph) cancelsReleased() bool { return g.stops || g.resumes() }

func (g *graph) skips(s *step) bool {
	return s == g.victim && (g.remedy == skipFailed || g.remedy == skipAwaited)
}

func (g *graph) policyOf(s *step) flow.Policy {
	switch {
	case s != g.victim:
		return g.policy
	case g.resumes():
		return flow.CancelRest
	case g.remedy == doWithout:
		return flow.Continue
	}
	return flow.WaitForReplay
}

// mayRestart reports whether the failure of g may cancel s in its queue, or run s as OnEnd, so that resuming g releases s again. The steps
// that the victim has waited for are done by then, and must not run again.
func (g *graph) mayRestart(s *step) bool {
	if !g.resumes() || s.isCallback() {
		return g.resumes() && s.name == flow.OnEnd
	}
	return s != g.victim && s != g.victim.parent && !slices.Contains(g.awaited(g.victim), s)
}

// attend applies the remedy for a dead letter. It returns false if the dead letter is simply to be replayed. After an error the next round
// repeats the remedy.
func (r *Run) attend(ctx context.Context, b *bourse.Broker, m *bourse.Browsed) bool {
	g, s := r.stepOf(m.Message)
	if s == nil || s != g.victim {
		return false
	}
	var err error
	switch g.remedy {
	case noRemedy, doWithout, remedies:
		return false
	case retryFailed:
		err = flow.Retry(ctx, b, g.id)
	case skipFailed, skipAwaited:
		err = flow.Skip(ctx, b, g.id, s.name)
	case loseLetter:
		_ = b.Cancel(ctx, m.Locator) // the operator of another process may have been first
	case awaitTimeout:
		if status, failed := flow.Get(ctx, b, g.id); failed == nil && status.State != flow.Running {
			_ = b.Cancel(ctx, m.Locator) // likewise
		}
	}
	if impossible(err) || errors.Is(err, bourse.ErrPrecondition) {
		r.recordError(g.number, "the remedy for %s: %v", s.name, err)
	}
	return true
}

// linger makes a handler outlast the cancellation of its step, if that comes soon.
func (r *Run) linger(ctx context.Context) {
	select {
	case <-ctx.Done():
	case <-time.After(r.pause()):
	}
	if aborted(ctx) {
		<-time.After(r.pause())
	}
}

func aborted(ctx context.Context) bool { return errors.Is(context.Cause(ctx), bourse.ErrAborted) }

// cause returns why g does not succeed, if its remedy or a cancel decides that.
func (g *graph) cause() (_ flow.Cause, known bool) {
	state, _ := g.outcome()
	switch {
	case g.remedy == loseLetter:
		return flow.CauseDeadLetterGone, true
	case g.remedy == awaitTimeout:
		return flow.CauseTimeout, true
	case state == flow.Cancelled:
		return flow.CauseCancelled, true
	}
	return "", state == flow.Done
}

// checkCompensation checks that OnFailure has started after the last handler that kept its delivery. The journal cannot tell which did. But
// the broker takes a late ack only from such a handler, and reports that as the effect of the step. A replay would have the same effect.
func (j *flowChecker) checkCompensation() {
	if !j.compensates() {
		return
	}
	for _, s := range j.steps {
		if s.deaths > 0 || j.effects[s.name] != flow.EffectApplied {
			continue
		}
		at, done := j.end(s)
		early := slices.ContainsFunc(j.events[flow.OnFailure], func(e journalEntry) bool { return !e.Maybe && e.at < at })
		if !done || early {
			j.fail("OnFailure began while the handler of %s still had its delivery", s.name)
		}
	}
}
