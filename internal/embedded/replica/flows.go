package replica

import (
	"context"
	"errors"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/machine"
	"github.com/boursemq/bourse/internal/model"
)

// flowWaits has a channel for each flow whose end a caller waits for, by its number. It is guarded by Replica.mu.
type flowWaits map[uint64]*flowWait

type flowWait struct {
	woken   chan struct{}
	callers int
}

// submitters is the key of those who wait for the outboxes to shrink. No flow has that number.
const submitters = 0

// mostUnsent is how many notices may wait for other Raft groups before submitters wait. Without that backpressure a large batch would pile
// up in memory, since storing it is faster than sending it on.
const mostUnsent = 8192

func (w flowWaits) wake(number uint64) {
	if wait := w[number]; wait != nil {
		close(wait.woken)
		delete(w, number)
	}
}

func (r *Replica) wakeSubmittersLocked() {
	if q := r.m.Queues[model.ParkingID]; r.flowWaits[submitters] != nil && q != nil && q.Unsent() <= mostUnsent {
		r.flowWaits.wake(submitters)
	}
}

// inFlows calls look under the lock with the queue that holds the flows, the time and the offset of the wall clock.
func (r *Replica) inFlows(look func(home *machine.Queue, now, offset model.Instant)) {
	r.inQueue(model.ParkingID, func(q *machine.Queue) { look(q, r.nowLocked(), r.m.Offset) })
}

// awaitFlows returns when pending, which runs under the lock, returns false. Otherwise pending says what to wait for.
func (r *Replica) awaitFlows(ctx context.Context, pending func(home *machine.Queue) (key uint64, waits bool)) error {
	for {
		r.mu.Lock()
		key, waits := pending(r.m.Queues[model.ParkingID])
		closing, failed, changed := r.closing, r.Alone() && !r.elected.Load(), r.changed
		if !waits || closing || failed {
			r.mu.Unlock()
			switch {
			case !waits:
				return nil
			case closing:
				return engine.ErrClosed
			}
			return r.env.LostLog
		}
		wait := r.flowWaits[key]
		if wait == nil {
			wait = (&flowWait{woken: make(chan struct{})})
			if r.flowWaits == nil {
				r.flowWaits = flowWaits{}
			}
			r.flowWaits[key] = wait
		}
		wait.callers++
		r.mu.Unlock()
		done := r.env.Guard.Shield(ctx).Done()
		select {
		case <-wait.woken:
		case <-changed: // a snapshot may have skipped the end
		case <-done:
		}
		r.mu.Lock()
		wait.callers--
		if wait.callers == 0 && r.flowWaits[key] == wait {
			delete(r.flowWaits, key)
		}
		r.mu.Unlock()
		if err := ctx.Err(); err != nil {
			return err
		}
	}
}

var askFlow = newQuestion("flow", func(r *Replica, ctx context.Context, q backend.FlowQuery) (report backend.FlowReport, _ error) {
	found := false
	err := r.awaitFlows(ctx, func(home *machine.Queue) (uint64, bool) {
		report.Offset = r.m.Offset
		awaited := report.Flow.Number
		report.Flow, found = home.Flow(q.ID, r.nowLocked())
		found = found && (awaited == 0 || awaited == report.Flow.Number) // otherwise it was forgotten, and a later flow has its ID
		if found && !q.Wait && q.Steps != nil {
			report.Page = home.Steps(report.Flow.Number, q.Steps)
		}
		return report.Flow.Number, q.Wait && found && report.Flow.State == model.FlowRunning
	})
	if err == nil && !found {
		err = engine.ErrNotFound
	}
	return report, err
})

// Flow answers a query, without the names of the queues.
func (r *Replica) Flow(ctx context.Context, q backend.FlowQuery) (backend.FlowReport, error) {
	return askFlow.ask(ctx, r, q)
}

var askFlows = newQuestion("flows", func(r *Replica, _ context.Context, q backend.FlowsQuery) (page backend.FlowsPage, _ error) {
	r.inFlows(func(flows *machine.Queue, now, offset model.Instant) {
		var all []model.FlowStatus
		all, page.Next = flows.Flows(q.Before, q.States, now)
		for _, f := range all {
			page.Flows = append(page.Flows, backend.FlowReport{Flow: f, Offset: offset})
		}
	})
	return page, nil
})

// Flows is Flow for a page of flows.
func (r *Replica) Flows(ctx context.Context, q backend.FlowsQuery) (backend.FlowsPage, error) {
	return askFlows.ask(ctx, r, q)
}

var askFlowRun = newQuestion("flowRun", func(r *Replica, _ context.Context, id string) (run *int64, _ error) {
	r.inFlows(func(flows *machine.Queue, _, _ model.Instant) {
		if number, ok := flows.FlowRun(id); ok {
			run = &number
		}
	})
	return run, nil
})

// FlowRun returns the run number of the flow with an id, or nil if there is none.
func (r *Replica) FlowRun(ctx context.Context, id string) (*int64, error) {
	return askFlowRun.ask(ctx, r, id)
}

// stepsToCompare has the arguments of machine.Queue.Compare.
type stepsToCompare struct {
	Addition     *model.FlowAddition
	Fingerprints []uint64
}

var askCompare = newQuestion("compareSteps", func(r *Replica, _ context.Context, a stepsToCompare) (c model.Comparison, err error) {
	r.inFlows(func(flows *machine.Queue, now, _ model.Instant) {
		c, err = flows.Compare(a.Addition, a.Fingerprints, now)
	})
	return c, err
})

// CompareSteps compares an addition with its flow. It needs machine.RulesFlowChecks.
func (r *Replica) CompareSteps(ctx context.Context, a *model.FlowAddition, fingerprints []uint64) (model.Comparison, error) {
	return askCompare.ask(ctx, r, stepsToCompare{a, fingerprints})
}

// warnOfFlow logs a machine.EffectFlowWarning.
func (r *Replica) warnOfFlow(e *machine.Effect) {
	switch machine.FlowWarning(e.Tag) {
	case machine.FlowAbandoned:
		r.env.Log.Warn("a flow is cancelled, since it was neither extended nor closed for an hour", "flow", e.Note)
	case machine.FlowTrimmed:
		r.env.Log.Warn("a running flow forgets its done steps and their results, since those of all running flows exceed their limit",
			"flow", e.Note, "cure", "replay or cancel the flows that are stuck, or raise Options.MemoryLimit")
	}
}

// Destinations returns the queues that have steps of flows, at the leader.
func (r *Replica) Destinations() (all []model.QueueID) {
	r.inQueue(model.ParkingID, func(q *machine.Queue) { all = q.Destinations() })
	return all
}

var askOutboxes = newQuestion("outboxes", func(r *Replica, ctx context.Context, _ none) (none, error) {
	return none{}, r.awaitFlows(ctx, func(home *machine.Queue) (uint64, bool) { return submitters, home.Unsent() > mostUnsent })
})

// AwaitOutboxes returns when few released steps are still on their way to their queues.
func (r *Replica) AwaitOutboxes(ctx context.Context) error {
	_, err := askOutboxes.ask(ctx, r, none{})
	return err
}

// MayHaveFlows reports whether a flow was ever started, or this node cannot tell.
func (r *Replica) MayHaveFlows() bool {
	had := r.IsGuest()
	r.inQueue(model.ParkingID, func(q *machine.Queue) { had = had || q.HadFlows() })
	return had
}

func (r *Replica) hasSteps(id model.QueueID) (has bool) {
	r.inQueue(id, func(q *machine.Queue) { has = q.HasSteps() })
	return has
}

// EventBatch returns the parcel that a queue of r has for another queue.
func (r *Replica) Parcel(from, to model.QueueID) (p machine.EventBatch, ok bool) {
	r.inQueue(from, func(q *machine.Queue) { p, ok = q.EventBatch(to) })
	return p, ok
}

// Ship stores a parcel of r in the replica of its destination, and then ends it in r. Like Transfer it is idempotent, whichever node
// repeats it. The error is ErrQueueGone if the destination was deleted.
func (r *Replica) Ship(ctx context.Context, p *machine.EventBatch, to *Replica) error {
	parts, err := r.readParcel(p)
	how := moving // otherwise steps that are released could keep the disk full
	if len(parts) == 0 {
		how = Freeing
	}
	for {
		owed, seen, failed := r.owes(ctx, p.TransferID())
		if !owed { // the messages of a parcel that has arrived may be gone
			return failed
		}
		if err != nil {
			return err
		}
		a := engine.Answer{Code: machine.AnswerStale}
		if seen != 0 {
			c := model.Receipt{Source: r.Number, Transfer: p.TransferID(), Queue: p.To, Seen: seen}
			if stopped, _ := to.stopped(); stopped { // the queue may be deleted before the next try
				return errStopped
			}
			encode := func(dst []byte, at model.Instant) []byte { return p.AppendTo(dst, at, c, parts) }
			a, _, err = to.callUnlessStopped(ctx, how, encode)
			if err != nil {
				return err
			}
		}
		switch a.Code {
		case machine.AnswerOK:
			_, err = r.Call(ctx, Passing, p.AppendDelivered)
			return err
		case machine.AnswerGone:
			return engine.ErrQueueGone
		case machine.AnswerFull:
			err = errors.Join(to.Current(ctx), to.AwaitUnsealed(ctx, p.To))
		default:
			_, err = r.Call(ctx, Passing, machine.AppendTick) // to catch up
		}
	}
}

// readParcel returns the messages of p as they are stored. Neighbours mostly come from one command.
func (r *Replica) readParcel(p *machine.EventBatch) (parts [][]byte, err error) {
	var cmd []byte
	var read engine.Ref
	for ref, n := range p.Messages {
		if ref != read {
			cmd, err = r.Log.Read(ref, 0, cmd[:0])
			if err != nil {
				return nil, err
			}
			read = ref
		}
		part, err := model.PartOf(cmd, n)
		if err != nil {
			return nil, err
		}
		parts = append(parts, append([]byte(nil), part...))
	}
	return parts, nil
}

// ReadHeldSteps reads the message of each step that is not in its queue yet, and yields the error or nil.
func (r *Replica) ReadHeldSteps(yield func(error) bool) {
	var held []model.Entry
	r.inQueue(model.ParkingID, func(q *machine.Queue) { held = q.HeldSteps() })
	for _, e := range held {
		if _, err := r.read(nil, e.Ref, e.Part, e.Size, new(model.Message)); !yield(err) {
			return
		}
	}
}
