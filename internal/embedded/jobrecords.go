package embedded

import (
	"cmp"
	"context"
	"errors"
	"iter"
	"slices"
	"time"

	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/embedded/commandlog"
	"github.com/boursemq/bourse/internal/logapi"
	"github.com/boursemq/bourse/internal/machine"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/topology"
	"github.com/boursemq/bourse/storage"
)

func (b *Broker) SearchJobs(ctx context.Context, s backend.JobSearch) (found backend.FoundJobs, _ error) {
	if err := cmp.Or(s.Check(), ctx.Err(), b.CheckOpen()); err != nil {
		return found, err
	}
	if err := b.Mode.AwaitReadyUnlessFull(b.Guard.Shield(ctx)); err != nil {
		return found, err
	}
	if !b.Mode.AnyNode() {
		return b.searchQueue(ctx, s)
	}
	ctx, stop := b.untilStalled(ctx, s.Queue)
	defer stop()
	found, err := b.searchQueue(ctx, s)
	if err != nil && errors.Is(context.Cause(ctx), commandlog.ErrStalled) {
		err = commandlog.ErrStalled
	}
	return found, err
}

// untilStalled returns a context that ends when a shard of the queue is known to have no majority. A search then goes on in other queues.
func (b *Broker) untilStalled(ctx context.Context, queue string) (_ context.Context, stop func()) {
	const interval = 250 * time.Millisecond
	ctx, cancel := context.WithCancelCause(b.Guard.Shield(ctx))
	var check func()
	check = func() {
		for _, def := range b.Routes.Load().QueuesOf(queue) {
			if r := b.Replicas.Of(def.ID); r != nil && ctx.Err() == nil && r.Log.Stalled() {
				cancel(commandlog.ErrStalled)
			}
		}
		if ctx.Err() == nil {
			b.Clock.AfterFunc(interval, check)
		}
	}
	check()
	return ctx, func() { cancel(nil) }
}

func (b *Broker) searchQueue(ctx context.Context, s backend.JobSearch) (found backend.FoundJobs, _ error) {
	if s.Finished != 0 {
		_, r, err := b.findMessages(ctx, s.Queue, s.Finished)
		if err != nil {
			return found, err
		}
		return r.Browser.Search(ctx, s)
	}
	if s.Cursor.After.State == 0 {
		s.Cursor.After = model.FirstPosition(model.StateReady)
	}
	r, err := b.advance(ctx, s.Queue, &s.Cursor)
	if err != nil || s.Cursor.Done {
		return backend.FoundJobs{Cursor: s.Cursor}, err
	}
	found, err = r.Browser.Search(ctx, s)
	found.Cursor.Done = b.isLastPage(s.Queue, r, &found.Cursor)
	return found, err
}

func (b *Broker) EraseHistory(ctx context.Context, e backend.Erasure) error {
	all, err := b.findAllMessages(ctx, e.Queue)
	if err != nil {
		return err
	}
	// The first note covers a crash after the erasure, and the second a scrub that has begun before it.
	if err := b.noteErasure(ctx); err != nil {
		return err
	}
	for _, q := range all {
		c := machine.HistoryChange{Queue: q.def.ID, Op: machine.EraseHistory}
		if e.QueueID != 0 {
			c = machine.HistoryChange{Queue: e.QueueID, Op: machine.EraseJob, Number: e.Number, Serial: e.Serial}
		}
		if c.Queue != q.def.ID {
			continue
		}
		if _, err := q.replica.Log.Call(ctx, commandlog.DurablyEvenIfFull, c.AppendTo); err != nil {
			return err
		}
	}
	return b.noteErasure(ctx)
}

// noteErasure makes the scrubber of every node run.
func (b *Broker) noteErasure(ctx context.Context) error {
	_, err := b.Replicas.First.Log.Call(ctx, commandlog.LazilyEvenIfFull, machine.AppendErasureNote)
	return err
}

// noteEndOfHistory is noteErasure if the updated queues switch off a history that they had before. As in EraseHistory, it is called both
// before and after the change.
func (b *Broker) noteEndOfHistory(ctx context.Context, before *topology.Topology, updated []model.QueueDef) error {
	for _, def := range updated {
		if had, _ := before.QueueByID(def.ID); had.KeepsHistory() && !def.KeepsHistory() {
			return b.noteErasure(ctx)
		}
	}
	return nil
}

// eraseCorruptHistory is called when a backup or a compaction has failed. History must not stop those for as long as its window lasts. It
// reports whether it has erased the history of some jobs.
func (b *Broker) eraseCorruptHistory(ctx context.Context, failure error) bool {
	if !isCorruption(failure) {
		return false
	}
	erased := 0
	all, _ := b.histories.survey()
	for _, h := range all {
		erased += h.eraseCorrupt(ctx)
	}
	if erased > 0 {
		b.Log.Warn("the history of some jobs is corrupt, and was erased", "jobs", erased, "err", failure, "cure", "check the disk")
	}
	return erased > 0
}

func isCorruption(err error) bool {
	_, corrupt := errors.AsType[*storage.CorruptError](err)
	return corrupt
}

func (h *queueHistory) eraseCorrupt(ctx context.Context) (erased int) {
	var jobs iter.Seq2[machine.HistoryChange, []logapi.Ref]
	if !h.replica.State.InQueue(h.queue, func(q *machine.Queue) { jobs = q.HistoryRefs() }) {
		return 0
	}
	log := h.replica.Log
	corrupt := func(ref logapi.Ref) bool {
		_, err := log.Reader().Log.Read(ref, 0, nil)
		return isCorruption(err)
	}
	for erasure, refs := range jobs {
		if ctx.Err() != nil {
			break
		}
		if !slices.ContainsFunc(refs, corrupt) {
			continue
		}
		if _, err := log.Call(ctx, commandlog.DurablyEvenIfFull, erasure.AppendTo); err == nil {
			erased++
		}
	}
	return erased
}

// UnreadableRecords yields the error of each value, failure or finished job of a single process that cannot be read. Repair needs it,
// because Browse does not reach those.
func (b *Broker) UnreadableRecords(yield func(error) bool) {
	r := b.Replicas.First
	var refs []logapi.Ref
	r.State.Look(func(m *machine.Machine) {
		for _, q := range m.Order {
			q.RecordRefs(func(ref logapi.Ref) { refs = append(refs, ref) })
		}
	})
	slices.Sort(refs)
	for _, ref := range slices.Compact(refs) {
		if _, err := r.Log.Reader().Log.Read(ref, 0, nil); err != nil && !yield(err) {
			return
		}
	}
}
