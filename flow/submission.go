package flow

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/errtext"
	"github.com/boursemq/bourse/internal/jobs/identity"
	"github.com/boursemq/bourse/internal/model"
)

// submission sends steps to the backend, in as few calls as the backend's limits allow.
type submission struct {
	backend.Parts
	next   backend.FlowAddition // the steps that are not sent yet
	bytes  int                  // their size
	stored bool                 // an earlier call has stored steps
	waits  bool                 // for room in a full queue with Block
	window int                  // how many steps to offer at a time, once a queue was full; 0: all
}

// parts converts a step to the backend's form. The delay moves from the message to the step, since it starts when the step is released.
func (step *Step) parts() (model.NewStep, model.Message) {
	m := *backend.MessageOf(step.Job.message)
	n := model.NewStep{Name: step.Name, Kind: m.Kind(), After: step.After, Delay: m.Delay, OnDead: step.Job.onDead}
	if m.Delay != 0 {
		m.Delay = 0
		m.DeliverAt = time.Time{}
	}
	return n, m
}

// check validates a step without regard to the other steps.
func (s *submission) check(step *Step) error {
	err := step.Job.err
	if step.Job.message == nil {
		err = engine.Invalid("Step.Job", "is not set; use NewJob or NewStep")
	}
	if err == nil {
		n, m := step.parts()
		if wrong := n.Check(); wrong != nil {
			err = wrong
		} else {
			err = backend.CheckStepMessage(&m, MaxBodyBytes, s.Clock)
		}
	}
	if err != nil {
		return errtext.Errorf("step %.255q: %w", step.Name, err)
	}
	return nil
}

// size estimates the encoded size of a step in bytes.
func (step *Step) size() int {
	n := 64 + len(step.Name) + backend.MessageOf(step.Job.message).Size()
	for _, name := range step.After {
		n += 1 + len(name)
	}
	return n
}

// full reports whether the buffered steps have to be sent before a step of that size is added.
func (s *submission) full(size int) bool {
	return len(s.next.Steps) == backend.MaxAddedSteps || len(s.next.Steps) > 0 && s.bytes+size > backend.MaxAddedBytes
}

func (s *submission) add(step *Step, size int) {
	n, m := step.parts()
	s.bytes += size
	s.next.Steps = append(s.next.Steps, n)
	s.next.Messages = append(s.next.Messages, m)
}

// send sends the buffered steps. After an error it keeps them, so that the call can be repeated.
func (s *submission) send(ctx context.Context, last bool) error {
	s.next.Close = last && s.next.Parent == ""
	if err := s.store(ctx); err != nil {
		return err
	}
	if s.next.Parent == "" {
		s.next.Before += len(s.next.Steps)
	}
	if s.next.Parent == "" && !s.next.Resumes && !last {
		s.pinRun(ctx)
	}
	room := len(s.next.Steps) // the next call is likely to be as large
	if last {
		room = 0
	}
	s.next.Steps = make([]model.NewStep, 0, room)
	s.next.Messages = make([]model.Message, 0, room)
	s.bytes = 0
	s.stored = true
	return nil
}

// pinRun ties the remaining steps to the current run of the flow, so that they cannot go to a later flow with the same ID. If the flow
// cannot be read, the next call tries again.
func (s *submission) pinRun(ctx context.Context) {
	if r, err := s.Backend.Flow(ctx, backend.FlowQuery{ID: s.next.Flow}); err == nil {
		s.next.Run = r.Flow.Run
		s.next.Resumes = true
	}
}

// sendGraph validates all steps, and sends them in topological order.
func (s *submission) sendGraph(ctx context.Context, steps []Step) error {
	if len(steps)+len(s.next.Steps) > MaxSteps {
		return errtext.Errorf("%w: %d steps, the limit is %d with the callbacks", bourse.ErrTooMany, len(steps), MaxSteps)
	}
	for i := range steps {
		if err := s.check(&steps[i]); err != nil {
			return err
		}
		if s.next.OnFailure && steps[i].Name == OnFailure {
			return engine.Invalid("Step.Name", "is %q, which is reserved since Flow.OnFailure is set", OnFailure)
		}
	}
	order, err := sortSteps(steps, s.next.Parent != "")
	if err != nil {
		return err
	}
	s.next.Atomic = len(steps)+len(s.next.Steps) <= bourse.MaxAtomicMessages
	for _, i := range order {
		size := steps[i].size()
		if s.full(size) {
			if !s.stored {
				err = s.checkQueues(ctx, steps)
			}
			if err == nil {
				err = s.send(ctx, false)
			}
			if err != nil {
				break
			}
		}
		s.add(&steps[i], size)
	}
	if err == nil {
		err = s.send(ctx, true)
	}
	refused := s.next.Parent == "" && errors.Is(err, bourse.ErrPrecondition) // another try would not help
	if err != nil && s.stored && !refused {
		return backend.UnknownOutcome(err)
	}
	return err
}

// checkParent returns an error if d cannot add steps. The flow knows only whether its step has ended, and not which delivery runs it.
func (s *submission) checkParent(ctx context.Context, d *bourse.Delivery, steps []Step) error {
	if _, err := d.Progress(ctx); err != nil { // it asks the queue whether d is still unacked
		return cmp.Or(errors.Unwrap(err), err) // drops the prefix "read the progress of"
	}
	r, err := s.Backend.Flow(ctx, backend.FlowQuery{ID: s.next.Flow, Steps: &model.StepQuery{Names: []string{s.next.Parent}}})
	if err != nil {
		return err
	}
	own, isCopy := pageOf(&r).Steps, identity.IsCopy(backend.MessageOf(&d.Message))
	if isCopy || len(own) == 0 || own[0].Queue != d.Queue && own[0].Queue != s.declaredName(ctx, d.Queue) {
		return errtext.Errorf("%w: the job in queue %q is a dead letter or a copy of step %q, and only the step itself can add steps",
			bourse.ErrPrecondition, d.Queue, s.next.Parent)
	}
	for i := range steps {
		if name := steps[i].Name; r.Flow.Digest == 0 && name != "" && strings.Trim(name, "0123456789") == "" {
			return engine.Invalid("Step.Name", "is %q, but in a batch numbers are the names of its jobs; add a prefix", name)
		}
	}
	return nil
}

// declaredName returns the name of the declared queue, given that name or the name of one of its shards.
func (s *submission) declaredName(ctx context.Context, queue string) string {
	t, err := s.Backend.Topology(ctx)
	if err != nil { // the name has the answer too, unless it only looks like that of a shard
		return model.DeclaredName(queue)
	}
	if def, ok := t.Named(queue); ok {
		return def.DeclaredName()
	}
	return queue
}

// digest returns a hash of the steps of f, which is never 0. It leaves out headers and times, because trace headers and clock readings
// differ between two attempts to start the same flow.
func digest(f *Flow) uint64 {
	var sum uint64
	var b []byte
	for _, steps := range [...][]Step{f.Steps, f.callbacks()} {
		for i := range steps {
			if step := &steps[i]; step.Job.message != nil {
				m := backend.MessageOf(step.Job.message)
				b = fmt.Appendf(b[:0], "%q %q %q %q ", step.Name, m.RoutingKey, m.Kind(), slices.Sorted(slices.Values(step.After)))
				b = append(b, m.Body...)
				if step.Job.onDead != 0 {
					b = append(b, byte(step.Job.onDead))
				}
				h := sha256.Sum256(b)
				sum += binary.BigEndian.Uint64(h[:]) // a sum ignores the order, which varies if the steps come from a map
			}
		}
	}
	return sum | 1
}

// checkQueues validates the queues of all steps before the first of several calls. The backend checks only the steps of each call.
func (s *submission) checkQueues(ctx context.Context, steps []Step) error {
	seen := map[string]bool{}
	for i := range steps {
		queue := steps[i].Job.message.RoutingKey
		if seen[queue] {
			continue
		}
		seen[queue] = true
		if _, err := s.Backend.Resolve(ctx, queue); err != nil {
			return errtext.Errorf("step %q: queue %q: %w", steps[i].Name, queue, err)
		}
		t, err := s.Backend.Topology(ctx)
		if err != nil {
			return err
		}
		if def, ok := t.Named(queue); ok {
			if err := backend.CheckStepQueue(&def, steps[i].Name); err != nil {
				return err
			}
		}
	}
	return nil
}

// sortSteps returns the indexes of the steps in topological order, and otherwise keeps their order. If more is set, After may name steps of
// an earlier call.
func sortSteps(steps []Step, more bool) (order []int, err error) {
	index := make(map[string]int, len(steps))
	for i := range steps {
		name := steps[i].Name
		if _, twice := index[name]; twice {
			return nil, engine.Invalid("Step.Name", "is %q for two steps", name)
		} else if name == OnSuccess || name == OnEnd {
			return nil, engine.Invalid("Step.Name", "is %q, which is reserved for Flow.%[1]s", name)
		}
		index[name] = i
	}
	const unseen, onPath, placed = 0, 1, 2
	type visit struct{ step, next int }
	marks := make([]byte, len(steps))
	var path []visit // an explicit stack, since a chain may have a million steps
	for first := range steps {
		if marks[first] == unseen {
			path = append(path, visit{step: first})
			marks[first] = onPath
		}
		for len(path) > 0 {
			at := &path[len(path)-1]
			step := &steps[at.step]
			if at.next == len(step.After) {
				order = append(order, at.step)
				marks[at.step] = placed
				path = path[:len(path)-1]
				continue
			}
			before, known := index[step.After[at.next]]
			at.next++
			switch {
			case !known && !more:
				return nil, engine.Invalid("Step.After", "of %q names %q, which is no step of the flow", step.Name, step.After[at.next-1])
			case known && marks[before] == unseen:
				path = append(path, visit{step: before})
				marks[before] = onPath
			case known && marks[before] == onPath:
				var cycle []string
				for _, v := range path[slices.IndexFunc(path, func(v visit) bool { return v.step == before }):] {
					cycle = append(cycle, steps[v.step].Name)
				}
				return nil, engine.Invalid("Step.After", "forms a cycle: %.2000s", strings.Join(append(cycle, cycle[0]), " waits for "))
			}
		}
	}
	return order, nil
}
