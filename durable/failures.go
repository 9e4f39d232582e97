package durable

import (
	"context"
	"errors"
	"slices"

	"github.com/boursemq/bourse/internal/errtext"
	"github.com/boursemq/bourse/internal/jobs/pool"
	"github.com/boursemq/bourse/internal/model"
)

// A handler that goes on from a failed step has taken a branch, which later runs must take too. So the failure is stored before the next
// call that the journal does not have yet. Until then the branch has done nothing durable, and the step may simply run again.

// failure is one failed call of a step in this run.
type failure struct {
	name       string
	occurrence int // how many failures of the step precede it, without those that were repeated at once
	err        error
	failureRecord

	stored      bool         // the journal has it
	replayed    *storedError // err, if that comes from an earlier run; otherwise nil
	reached     bool         // the run has come to the call Next
	interrupted bool         // a shutdown or the end of the delivery has caused it
}

// failures is the failed steps of a run, oldest first.
type failures struct {
	all  []*failure
	open *failure // the last of all, if no other call has followed it; otherwise nil

	shown   *failure // the replayed failure whose attempt the delivery shows; may be nil
	present int      // Delivery.Failures as it really is, while shown is set
}

func (s *failures) add(f *failure) {
	f.occurrence = s.count(f.name)
	s.all = append(s.all, f)
	s.open = f
}

// count returns how many failures the step with a name has had.
func (s *failures) count(name string) (n int) {
	for _, f := range s.all {
		if f.name == name {
			n++
		}
	}
	return n
}

// unreached returns a replayed failure from which the run has not yet gone on as the first one did, or nil.
func (s *failures) unreached() *failure {
	if i := slices.IndexFunc(s.all, func(f *failure) bool { return f.replayed != nil && !f.reached }); i >= 0 {
		return s.all[i]
	}
	return nil
}

func (f *failure) errChanged() error {
	return errtext.Errorf("%w: an earlier run has gone on to %.64q after step %.64q had failed, and this run has not; "+
		"test a step's error with errors.Is or errors.As, since == and type switches do not recognize a stored one, "+
		"and guard a change of that branch with durable.Version", ErrChanged, f.Next, f.name)
}

// storedFailure notes that the run has come to c, and returns the error that an earlier run has stored for it, if any.
func (c *call) storedFailure() error {
	r, name := c.r, c.write.Name
	s := &r.failures
	if f := s.open; f != nil && f.name == name && c.write.Kind == model.EntryStep {
		if f.replayed != nil { // only the last of the first run's repeats was stored
			return f.err
		}
		s.all = s.all[:len(s.all)-1]
	}
	s.open = nil
	for _, f := range s.all {
		f.reached = f.reached || f.Next == name
	}
	if s.shown != nil && s.shown.reached {
		r.showPresentAttempt()
	}
	if c.write.Kind != model.EntryStep {
		return nil
	}
	entry, ok := r.past.passFailure(name, s.count(name))
	if !ok {
		return nil
	}
	f, err := decodeFailure(entry)
	switch {
	case err != nil:
		return c.undecodable(err)
	case f.Retry:
		return nil
	}
	f.reached = r.used[callKey{name: f.Next}] // a deploy has moved that call
	s.add(f)
	r.showAttempt(f)
	return f.err
}

// showAttempt makes the delivery look as it did when f was new, since handlers branch on LastAttempt.
func (r *Run) showAttempt(f *failure) {
	r.showPresentAttempt()
	r.failures.shown = f
	r.failures.present = r.delivery.Failures
	r.delivery.Failures = f.Failures
	r.queue.unacked.PastLastAttempt = f.Last
}

// showPresentAttempt undoes showAttempt.
func (r *Run) showPresentAttempt() {
	if r.failures.shown != nil {
		r.failures.shown = nil
		r.delivery.Failures = r.failures.present
		r.queue.unacked.PastLastAttempt = false
	}
}

// failed returns err, with which the new call c ends. If c is a step, it notes the failure.
func (c *call) failed(err error) error {
	r := c.r
	if c.write.Kind != model.EntryStep {
		return err
	}
	f := &failure{name: c.write.Name, err: err}
	f.Failures = r.delivery.Failures
	f.Last = r.delivery.LastAttempt()
	_, f.Rejected = errors.AsType[pool.Rejection](err)
	end, _ := r.queue.unacked.Outcome(err)
	f.interrupted = errors.Is(r.ctx.Err(), context.Canceled) || end == pool.EndReleased
	r.failures.add(f)
	return err
}

// storeFailures commits the failures that have led to the new call c.
func (c *call) storeFailures(ctx context.Context) error {
	r := c.r
	for _, f := range r.failures.all {
		switch {
		case f.interrupted: // the step will run again, so nothing may be done in its place
			return errtext.Errorf("step %.64q was interrupted: %w", f.name, context.Canceled)
		case f.Next != "" || c.write.Kind == model.EntryContinued:
			continue
		}
		f.Next = c.write.Name
		if err := r.commitFailure(ctx, f); err != nil {
			return errtext.Errorf("store the failure of step %.64q: %w", f.name, err)
		}
		f.stored = true
		if f.Last {
			r.delivery.Failures = 0
		}
	}
	return nil
}

// commitFailure writes f to the journal. After a last attempt, what follows gets retries of its own. Any other failure resets nothing, or
// a job that reports each of its failures would never die.
func (r *Run) commitFailure(ctx context.Context, f *failure) error {
	w := model.JournalWrite{Kind: model.EntryFailed, Name: f.name, Value: f.encode(), Occurrence: f.occurrence, Resets: f.Last}
	_, err := r.queue.commit(ctx, w, false)
	return err
}
