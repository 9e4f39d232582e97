package bourse

import (
	"cmp"
	"context"
	"errors"

	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/jobsearch"
	"github.com/boursemq/bourse/internal/model"
)

// What the actions in editmessage.go share: how they find a job, and what they say if it is in a state for which they are not meant.

// change is the one way to the backend for an action without content. Package admin calls it too.
func (b *Broker) change(ctx context.Context, l backend.Locator, c backend.Change) error {
	if c.What != model.ChangeCancel {
		if err := b.refuseDeadLetter(ctx, l, c.What); err != nil {
			return err
		}
	}
	err := b.backend.Change(ctx, l, c)
	return withJobAdvice(err)
}

// withJobAdvice adds the calls that work in the states which err stands for. Finding out which state it is would take a search.
func withJobAdvice(err error) error {
	switch {
	case errors.Is(err, ErrNotWaiting):
		return errorf("%w: it is running, or on its way to a dead-letter queue; Abort stops it, and Replay runs a dead letter", err)
	case errors.Is(err, ErrNotFound):
		return errorf("%w; Job finds a job that has left its queue, Replay runs a dead letter, and Enqueue repeats a finished job", err)
	}
	return err
}

// refuseDeadLetter returns an error if a change of when the message runs would have no effect, because it is a dead letter. Only a consumer
// of the dead-letter queue delays one, and for that consumer it is a job like any other.
func (b *Broker) refuseDeadLetter(ctx context.Context, l backend.Locator, what model.ChangeKind) error {
	if l.Position.State == model.StateDelayed {
		return nil
	}
	m, err := b.backend.Peek(ctx, l)
	if errors.Is(err, ErrNotFound) {
		return nil // The change itself says so.
	}
	if err != nil {
		return err
	}
	if m.Position.State != model.StateReady || len(m.Deaths) == 0 {
		return nil
	}
	queue := model.DeclaredName(l.Queue)
	if matters, err := b.changeMattersIn(ctx, queue, what); matters || err != nil {
		return err
	}
	// A replayed job has deaths too. The search decides, so that an action agrees with the state that Job reports.
	filter := backend.JobFilter{ID: m.Message.ID, Seq: m.Position.Number()}
	dead, err := b.findDeadLetter(ctx, queue, filter, func(j *backend.Job) bool { return j.QueueID == m.QueueID })
	if dead == nil {
		return err
	}
	return errorf("%w: the job is a dead letter; Replay returns it to the queue %.255q", ErrPrecondition, dead.DiedIn)
}

// changeMattersIn reports whether a change of a ready dead letter has an effect in its dead-letter queue.
func (b *Broker) changeMattersIn(ctx context.Context, queue string, what model.ChangeKind) (bool, error) {
	if what == model.ChangePromote {
		return false, nil
	}
	if what == model.ChangeReschedule {
		stats, err := b.backend.QueueStats(ctx, queue)
		return stats.Consumers > 0, err
	}
	t, err := b.backend.Topology(ctx)
	if err != nil {
		return false, err
	}
	def, _ := t.Named(queue)
	return def.Priorities > 1, nil
}

// findDeadLetter returns the first dead letter in or of a queue that passes filter and accept, or nil.
func (b *Broker) findDeadLetter(ctx context.Context, queue string, filter backend.JobFilter, accept func(*backend.Job) bool) (
	*backend.Job, error,
) {
	t, err := b.askTopology(ctx)
	if err != nil {
		return nil, err
	}
	filter.States = []backend.JobState{backend.JobDead}
	var missed error
	for after := ""; ; {
		s := jobsearch.Search{
			Backend: b.backend, Topology: t, DeadLetterQueues: b.deadLetterQueuesIn(t),
			Queues: []string{queue}, Filter: filter, LiveOnly: true,
		}
		page, err := s.Find(ctx, after, 1)
		switch {
		case errors.Is(err, ErrOldMember): // Job finds nothing there either.
			return nil, nil
		case err != nil:
			return nil, err
		case len(page.Jobs) > 0 && accept(&page.Jobs[0]):
			return &page.Jobs[0], nil
		}
		if filter.Seq == 0 {
			missed = cmp.Or(missed, missedBy(&page))
		}
		if page.Next == "" {
			return nil, missed
		}
		after = page.Next
	}
}

// locateLiveOrDead is locate, and falls back on the dead letters of the queue.
func (b *Broker) locateLiveOrDead(ctx context.Context, queue, id string) (Locator, error) {
	l, err := b.locate(ctx, queue, id, StateUnacked)
	if !errors.Is(err, ErrNotFound) || id == "" { // an empty ID would match every dead letter
		return l, err
	}
	dead, searchErr := b.findDeadLetter(ctx, model.DeclaredName(queue), backend.JobFilter{ID: id}, func(*backend.Job) bool { return true })
	if dead == nil {
		return Locator{}, cmp.Or(searchErr, err)
	}
	return locatorAt(dead.Queue, dead.QueueID, dead.Position, dead.Origin), nil
}

// locate finds a message by ID. It scans the queue only if the status index does not cover all messages, and then begins with
// the messages in the state first.
func (b *Broker) locate(ctx context.Context, queue, id string, first State) (Locator, error) {
	t, err := b.backend.Track(ctx, queue, id, false)
	switch {
	case err != nil:
		return Locator{}, err
	case t.Position.State != 0:
		return locatorAt(queue, t.QueueID, t.Position, t.Origin), nil
	case t.KnowsAll:
		return Locator{}, ErrNotFound
	}
	m, err := b.search(ctx, queue, id, BrowseOptions{States: []State{first}})
	if errors.Is(err, ErrNotFound) || errors.Is(err, backend.ErrUnreadable) {
		m, err = b.search(ctx, queue, id, BrowseOptions{})
	}
	if err != nil {
		return Locator{}, err
	}
	return m.Locator, nil
}
