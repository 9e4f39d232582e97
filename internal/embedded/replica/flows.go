package replica

import (
	"context"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/logapi"
	"github.com/boursemq/bourse/internal/machine"
	"github.com/boursemq/bourse/internal/model"
)

// Flows reads the state of flows, and lets callers wait for it to change. All flows are kept in the parking queue, so only the replica of
// that queue has any.
type Flows struct {
	core
	leader *Leadership

	// The replica lock guards these.
	waits        map[uint64]*flowWait // by the number of the flow, or by outboxWait
	lastAddition logapi.Ref           // the last command that has added steps
}

// flowWait has the callers that wait for the same thing.
type flowWait struct {
	woken   chan struct{}
	callers int
}

// outboxWait is the key in Flows.waits for the callers that wait for the outboxes to shrink. No flow has that number.
const outboxWait = 0

// maxUnsentEvents is how many events may wait for other Raft groups before new steps have to wait. Without this backpressure a large batch
// of jobs would pile up in memory, since storing its steps is faster than sending them on.
const maxUnsentEvents = 8192

// compareRequest has the arguments of machine.Queue.Compare.
type compareRequest struct {
	Addition     *model.FlowAddition
	Fingerprints []uint64
}

func flowsOf(r *Replica) *Flows { return &r.Flows }

var (
	callFlow         = newHostCall("flow", flowsOf, (*Flows).get)
	callFlows        = newHostCall("flows", flowsOf, (*Flows).list)
	callCompareSteps = newHostCall("compareSteps", flowsOf, (*Flows).compareSteps)
	callOutboxes     = newHostCall("outboxes", flowsOf, (*Flows).awaitOutboxes)
)

// wakeLocked wakes the callers that wait under a key of Flows.waits.
func (f *Flows) wakeLocked(key uint64) {
	if wait := f.waits[key]; wait != nil {
		close(wait.woken)
		delete(f.waits, key)
	}
}

// countEnd counts a flow that has just ended. Only the leader counts, so that the sum over a cluster has each flow once.
func (f *Flows) countEnd(e *machine.Effect) { f.env.Meters.EndedFlows[e.Tag].Add(1) }

// storedLocked is called for each command that has stored messages.
func (f *Flows) storedLocked(e *logapi.Entry) {
	if model.CommandKind(e.Cmd[0]) == model.CmdFlowAdd {
		f.lastAddition = e.Ref
	}
}

// awaitDurable returns when the steps that have been added so far are durable, so that no report shows a flow that a power cut could undo.
func (f *Flows) awaitDurable(ctx context.Context) error {
	if !f.log.HasUnsynced() {
		return nil
	}
	f.state.Lock()
	last := f.lastAddition
	f.state.Unlock()
	return f.log.AwaitDurable(ctx, last)
}

// appliedLocked wakes the callers of AwaitOutboxes if the last commands have emptied the outboxes far enough.
func (f *Flows) appliedLocked() {
	if len(f.waits) > 0 {
		f.checkOutboxesLocked()
	}
}

func (f *Flows) checkOutboxesLocked() {
	if q := f.state.QueueLocked(model.ParkingID); f.waits[outboxWait] != nil && q != nil && q.Unsent() <= maxUnsentEvents {
		f.wakeLocked(outboxWait)
	}
}

// await calls check under the lock, with the parking queue, until it returns false for waits. In between it waits for a wakeLocked with the
// key that check has returned.
func (f *Flows) await(ctx context.Context, check func(parking *machine.Queue) (key uint64, waits bool)) error {
	for {
		f.state.Lock()
		key, waits := check(f.state.QueueLocked(model.ParkingID))
		closing, failed, changed := f.state.ClosingLocked(), f.leader.logFailed(), f.state.ChangedLocked()
		if !waits || closing || failed {
			f.state.Unlock()
			switch {
			case !waits:
				return nil
			case closing:
				return f.env.Closed()
			}
			return f.env.LostLog
		}
		wait := f.waits[key]
		if wait == nil {
			wait = &flowWait{woken: make(chan struct{})}
			if f.waits == nil {
				f.waits = map[uint64]*flowWait{}
			}
			f.waits[key] = wait
		}
		wait.callers++
		f.state.Unlock()
		done := f.env.Guard.Shield(ctx).Done()
		select {
		case <-wait.woken:
		case <-changed: // a snapshot may have skipped the command that ended the flow
		case <-done:
		}
		f.state.Lock()
		wait.callers--
		if wait.callers == 0 && f.waits[key] == wait {
			delete(f.waits, key)
		}
		f.state.Unlock()
		if err := ctx.Err(); err != nil {
			return err
		}
	}
}

// Get answers a query for one flow. It does not fill in the names of the queues.
func (f *Flows) Get(ctx context.Context, q backend.FlowQuery) (backend.FlowReport, error) {
	return callFlow.do(ctx, f, q)
}

func (f *Flows) get(ctx context.Context, q backend.FlowQuery) (report backend.FlowReport, _ error) {
	found := false
	var stored results
	err := f.await(ctx, func(parking *machine.Queue) (uint64, bool) {
		report.Offset = f.state.MachineLocked().Offset
		awaited := report.Flow.Number
		report.Flow, found = parking.Flow(q.ID, f.state.NowLocked())
		// With another number, the awaited flow was forgotten meanwhile, and a later flow has its ID.
		found = found && (awaited == 0 || awaited == report.Flow.Number)
		if found && !q.Wait && q.Steps != nil {
			report.Page = parking.Steps(report.Flow.Number, q.Steps)
			clear(stored)
			for i := range report.Page.Steps {
				stored.noteLocked(parking, &report.Page.Steps[i].Text)
			}
		}
		return report.Flow.Number, found && (q.Wait && report.Flow.State == model.FlowRunning || q.Synced && report.Flow.Syncing)
	})
	switch {
	case err != nil:
		return report, err
	case !found:
		return report, engine.ErrNotFound
	}
	for i := range report.Page.Steps {
		step := &report.Page.Steps[i]
		if span, has := stored[&step.Text]; has && span.Ref == 0 { // Repair has given it up
			delete(stored, &step.Text)
			step.Text = ""
			step.Dropped = true
		}
	}
	values := f.log.Values()
	stored.read(values)
	if values.Err != nil {
		return backend.FlowReport{}, values.Err
	}
	return report, f.awaitDurable(ctx)
}

// List returns a page of flows. It does not fill in the names of the queues.
func (f *Flows) List(ctx context.Context, q backend.FlowsQuery) (backend.FlowsPage, error) {
	return callFlows.do(ctx, f, q)
}

func (f *Flows) list(ctx context.Context, q backend.FlowsQuery) (page backend.FlowsPage, _ error) {
	f.state.InQueue(model.ParkingID, func(parking *machine.Queue) {
		page.NeverAny = !parking.HadFlows()
		page.Filtered = true
		var all []model.FlowStatus
		all, page.Next = parking.Flows(q.Before, q.FlowFilter(), f.state.NowLocked())
		for _, flow := range all {
			page.Flows = append(page.Flows, backend.FlowReport{Flow: flow, Offset: f.state.MachineLocked().Offset})
		}
	})
	return page, f.awaitDurable(ctx)
}

// CompareSteps compares the steps of an addition with those that its flow has.
func (f *Flows) CompareSteps(ctx context.Context, a *model.FlowAddition, fingerprints []uint64) (model.Comparison, error) {
	return callCompareSteps.do(ctx, f, compareRequest{a, fingerprints})
}

func (f *Flows) compareSteps(_ context.Context, req compareRequest) (c model.Comparison, err error) {
	f.state.InQueue(model.ParkingID, func(parking *machine.Queue) {
		c, err = parking.Compare(req.Addition, req.Fingerprints, f.state.NowLocked())
	})
	return c, err
}

// AwaitOutboxes returns when at most maxUnsentEvents events, such as released steps, are still on their way to other Raft groups.
func (f *Flows) AwaitOutboxes(ctx context.Context) error {
	_, err := callOutboxes.do(ctx, f, none{})
	return err
}

func (f *Flows) awaitOutboxes(ctx context.Context, _ none) (none, error) {
	return none{}, f.await(ctx, func(parking *machine.Queue) (uint64, bool) { return outboxWait, parking.Unsent() > maxUnsentEvents })
}

// Destinations returns the queues that have steps of flows. It is for the leader, and asks no host.
func (f *Flows) Destinations() (all []model.QueueID) {
	f.state.InQueue(model.ParkingID, func(parking *machine.Queue) { all = parking.Destinations() })
	return all
}

// AwaitsFsync calls machine.Queue.AwaitsFsync. Like WantedLetters it is for the leader, and asks no host.
func (f *Flows) AwaitsFsync() (awaits bool) {
	f.state.InQueue(model.ParkingID, func(parking *machine.Queue) { awaits = parking.AwaitsFsync() })
	return awaits
}

// WantedLetters calls machine.Queue.WantedLetters for a queue of this replica.
func (f *Flows) WantedLetters(queue model.QueueID, after uint64, n int) (some []machine.WantedLetter) {
	f.state.InQueue(queue, func(q *machine.Queue) { some = q.WantedLetters(after, n) })
	return some
}

// MayExist reports whether a flow was ever started. At a proxy, which cannot tell, it is true.
func (f *Flows) MayExist() bool {
	may := f.state.IsProxy()
	f.state.InQueue(model.ParkingID, func(parking *machine.Queue) { may = may || parking.HadFlows() })
	return may
}

// ReadHeldSteps reads the message of each step that is not in its queue yet or is kept for a retry, and yields the error or nil.
func (f *Flows) ReadHeldSteps(yield func(error) bool) {
	var held []model.Entry
	f.state.Look(func(m *machine.Machine) {
		for _, q := range m.Order {
			held = append(held, q.HeldSteps()...)
		}
	})
	for _, e := range held {
		if _, err := f.log.ReadMessage(nil, e.Ref, e.Part, e.Size, new(model.Message)); !yield(err) {
			return
		}
	}
}

// warn logs a machine.EffectFlowWarning.
func (f *Flows) warn(e *machine.Effect) {
	switch machine.FlowWarning(e.Tag) {
	case machine.FlowAbandoned:
		f.env.Log.Warn("a flow is cancelled, since it was neither extended nor closed for an hour", "flow", e.Note)
	case machine.FlowResultDropped:
		f.env.Log.Warn("a flow drops results that its steps may ask for, since they exceed 64 MiB and a quarter of the memory limit",
			"flow", e.Note, "cure", "return smaller results, or raise Options.MemoryLimit")
	case machine.FlowTrimmed:
		f.env.Log.Warn("a running flow forgets its done steps and their results, since those of all running flows exceed their limit",
			"flow", e.Note, "cure", "replay or cancel the flows that are stuck, or raise Options.MemoryLimit")
	}
}
