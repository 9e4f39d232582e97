package flowgraph

import (
	"slices"
	"time"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/errtext"
	"github.com/boursemq/bourse/internal/model"
)

// An addition may repeat an earlier one, after a timeout or a crash. Each step has a fingerprint, so the proposer can compare an addition
// with its flow before it proposes anything (Graph.Compare). It then proposes only the new steps, together with the sum of the fingerprints
// that it has seen. If the flow has another sum by then, the command is stale. Two submitters therefore cannot interleave different steps,
// and no command of an addition is stored after one that was refused.

// Compare compares an addition with the flow that has its id. The error matches ErrPrecondition if a submitter's steps are not a repeat or
// a continuation of that flow.
func (g *Graph) Compare(a *model.FlowAddition, fingerprints []uint64, now model.Instant) (c model.Comparison, err error) {
	var f flow
	if g != nil {
		f, c.Exists = g.find(model.KeyOf([]byte(a.Flow)))
	}
	if !c.Exists || a.Parent != "" && a.Run != f.run {
		for i := range a.Steps {
			c.New = append(c.New, i)
		}
		return c, nil
	}
	if a.Parent == "" && f.over(now) {
		return model.Comparison{Over: true}, nil
	}
	c.Run = f.run
	c.Sum = f.sum
	var parent model.StepKey
	if a.Parent != "" {
		parent = model.StepKeyOf(a.Parent)
	} else if err := g.compareFlow(&f, a); err != nil {
		return c, err
	} else if f.phase == flowOpen {
		c.Open = true
		c.Idle = time.Duration(now - f.at)
	}
	highest := g.highestNumber(&f)
	for i := range a.Steps {
		name := a.Steps[i].Name
		key := model.StepKeyOf(name)
		had, ok := step{}, false
		if key&model.NamedStepBit != 0 || key <= highest {
			had, ok = g.step(&f, key)
		}
		ok = ok && had.parent() == parent && (had.details == nil || had.details.name == name)
		forgotten := !ok && parent == 0 && f.forgottenSubmitted > 0 && a.Before+i < int(f.submitted)
		switch {
		case ok && (had.fingerprint == 0 || had.fingerprint == fingerprints[i]):
		case ok && parent != 0:
			c.Different = append(c.Different, i)
		case ok:
			return c, errtext.Errorf("%w: the flow with this ID has a step %q with other arguments or settings; "+
				"repeat the same steps in the same order, or use another ID", engine.ErrPrecondition, name)
		case forgotten && f.Digest != 0: // the flow's digest has matched, which covers this step
		case forgotten:
			return c, errtext.Errorf("%w: job %s of the batch with this ID is done, and cannot be compared, since it was forgotten to "+
				"save memory", engine.ErrPrecondition, name)
		case parent == 0 && !c.Open:
			return c, errFlowClosed(name)
		default:
			c.New = append(c.New, i)
		}
	}
	return c, nil
}

var errOtherSettings = errtext.Errorf("%w: a flow with other steps, arguments or settings has this ID; use another ID",
	engine.ErrPrecondition)

func errFlowClosed(step string) error {
	return errtext.Errorf("%w: a flow with this ID has no step %q, and was closed or cancelled; use another ID",
		engine.ErrPrecondition, step)
}

// compareFlow finds the differences between a submitter's addition and its flow that comparing single steps would miss.
func (g *Graph) compareFlow(f *flow, a *model.FlowAddition) error {
	if f.FlowSettings != a.FlowSettings {
		return errOtherSettings
	}
	if missing := int(f.submitted) - a.Before - len(a.Steps); a.Close && missing > 0 {
		return errtext.Errorf("%w: the flow with this ID has more steps, and the repeat lacks %d; repeat all of them, or use another ID",
			engine.ErrPrecondition, missing)
	}
	if a.Before > 0 || f.Digest != 0 {
		return nil
	}
	hasJobs := f.counts != [model.StepStates]uint32{}
	for _, name := range [...]string{model.StepOnSuccess, model.StepOnEnd} { // a batch begins with its callbacks
		_, stored := g.step(f, model.StepKeyOf(name))
		given := slices.ContainsFunc(a.Steps, func(s model.NewStep) bool { return s.Name == name })
		if stored && !given || given && !stored && hasJobs {
			return errtext.Errorf("%w: the batch with this ID has another %s; use another ID", engine.ErrPrecondition, name)
		}
	}
	return nil
}
