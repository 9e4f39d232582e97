package embedded

import (
	"cmp"
	"context"
	"errors"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/embedded/commandlog"
	"github.com/boursemq/bourse/internal/embedded/replica"
	"github.com/boursemq/bourse/internal/errtext"
	"github.com/boursemq/bourse/internal/machine"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/payload"
	"github.com/boursemq/bourse/internal/topology"
)

// flowCommandBytes limits the size of each command of an addition that need not be atomic. It is small because the delivery of a step reads
// the whole command that holds it.
const flowCommandBytes = 4 << 10

// flowReplica returns the replica that holds the flows, once this node takes calls.
func (b *Broker) flowReplica(ctx context.Context) (*replica.Replica, error) {
	_, parking, err := b.find(ctx, model.ParkingQueue, 0)
	return parking, cmp.Or(err, ctx.Err())
}

func (b *Broker) AddSteps(ctx context.Context, a backend.FlowAddition) error {
	x, err := b.beginAddition(ctx, &a)
	if err != nil {
		return err
	}
	return x.finish(ctx)
}

// beginAddition validates steps, and compares them with their flow.
func (b *Broker) beginAddition(ctx context.Context, a *backend.FlowAddition) (*addition, error) {
	bytes, err := a.Check(b.opts.MaxBodyBytes, b.Clock)
	if err != nil {
		return nil, err
	}
	parking, err := b.flowReplica(ctx)
	for i := 0; i < len(a.Messages) && err == nil; i++ {
		err = b.awaitTime(ctx, &a.Messages[i])
	}
	if err == nil && b.Mode.AnyNode() {
		// A step that is routed to a queue which has been recreated meanwhile would be cancelled, and not routed again.
		err = b.Replicas.AwaitCurrent(ctx)
	}
	if err != nil {
		return nil, err
	}
	if err := parking.Transfers.PassOnRules(ctx, b.Replicas.First.State.Rules()); err != nil {
		return nil, err
	}
	x := b.newAddition(a, parking)
	x.bytes = bytes
	return x, x.begin(ctx)
}

// finish waits for memory, and stores the new steps.
func (x *addition) finish(ctx context.Context) error {
	b := x.broker
	if err := x.admit(ctx, x.bytes); err != nil {
		return err
	}
	defer b.Gate.Release(x.bytes)
	began := b.Now()
	err := x.store(ctx)
	b.countAtomic(len(x.given.Steps), began, err)
	return err
}

// errFlowChanged means that a flow with the ID was started, extended or forgotten after the steps were compared with it. This node has
// applied that by now.
var errFlowChanged = errors.New("the flow has changed")

// encodeSteps routes and encodes the messages. It refuses them all if a queue is missing or full.
func (x *addition) encodeSteps(ctx context.Context) ([][]byte, error) {
	b, a, parking := x.broker, &x.fresh, x.parking
	t, parts, checked := b.Routes.Load(), make([][]byte, len(a.Steps)), map[model.QueueID]bool{}
	x.queues = x.queues[:0]
	const perStep = 128 // about what the encoding adds to a body
	all := make([]byte, 0, x.bytes+perStep*int64(len(parts)))
	var few [1]model.QueueID
	var headers []byte
	for i, m := range a.Messages {
		m.ID = model.StepID(a.Flow, a.Steps[i].Name)
		if i == 0 || !sameKindOnly(&m, &a.Messages[i-1]) {
			step := m
			step.Headers = model.WithFlowHeaders(m.Headers, map[string]any{model.FlowHeader: a.Flow, model.FlowRunHeader: a.Run})
			if err := step.ValidateHeaders(""); err != nil {
				return nil, errtext.Errorf("step %q with the two headers of its flow: %w", a.Steps[i].Name, err)
			}
			headers = step.EncodedHeaders()
		}
		targets, _ := t.Route("", m.RoutingKey, nil, few[:0]) // the default exchange exists
		t.PickShards(targets, m.GroupID, m.ID)
		if len(targets) == 0 {
			return nil, errtext.Errorf("step %q: %w", a.Steps[i].Name, backend.NoQueue(m.RoutingKey))
		}
		if !checked[targets[0]] {
			x.queues = append(x.queues, targets[0])
			if err := x.checkQueue(ctx, t, targets[0], a.Steps[i].Name); err != nil {
				return nil, err
			}
			checked[targets[0]] = true
		}
		if m.Timed() {
			holder := b.Replicas.Of(targets[0])
			if holder == nil { // the queue was deleted after checkQueue
				return nil, errtext.Errorf("step %q: %w", a.Steps[i].Name, backend.NoQueue(m.RoutingKey))
			}
			holder.WallClock.Sync()
		}
		from, c := len(all), parking.Log.Compress(m.Body)
		all = model.AppendStep(model.AppendTargets(all, targets), &m, c, headers)
		payload.Release(c)
		parts[i] = all[from:len(all):len(all)]
	}
	return parts, nil
}

// sameKindOnly reports whether two messages have one kind and timeout, and no other headers, as most jobs of a batch do.
func sameKindOnly(a, b *model.Message) bool {
	kind, ok := a.Headers[model.KindHeader].(string)
	return ok && len(a.Headers) == 1 && len(b.Headers) == 1 && b.Headers[model.KindHeader] == kind && a.Timeout == b.Timeout
}

// checkTakesSteps returns why a queue cannot take the steps of a flow now, or nil.
func (b *Broker) checkTakesSteps(ctx context.Context, t *topology.Topology, id model.QueueID, step string) error {
	def, _ := t.QueueByID(id)
	r := b.Replicas.Of(id)
	switch err := backend.CheckStepQueue(&def, step); {
	case err != nil:
		return err
	case r == nil:
		return errtext.Errorf("step %q: %w", step, backend.NoQueue(def.DeclaredName()))
	case !def.Limited():
		return nil
	}
	if room, err := r.Backpressure.HasRoom(ctx, id); err != nil || room {
		return err
	}
	return errtext.Errorf("step %q: queue %q: %w", step, def.DeclaredName(), backend.ErrQueueFull)
}

// proposeSteps proposes all commands before it waits for the first, so that they share an fsync. checks may be nil.
func (b *Broker) proposeSteps(
	ctx context.Context, a *backend.FlowAddition, checks *model.StepChecks, parts [][]byte, parking *replica.Replica,
) (err error) {
	var calls []*commandlog.PendingCall
	var earlier uint64 // the sum of the fingerprints in the commands so far
	for from, to := 0, 0; err == nil && (to < len(parts) || len(calls) == 0); from = to {
		to = commandEnd(a, parts, from)
		piece, messages := a.FlowAddition, parts[from:to]
		piece.Steps = a.Steps[from:to]
		piece.Close = a.Close && to == len(parts)
		if a.Parent == "" {
			piece.Before += from
		}
		var own *model.StepChecks
		if checks != nil {
			own = &model.StepChecks{Sum: checks.Sum + earlier, Fingerprints: checks.Fingerprints[from:to], Broker: checks.Broker}
			for _, fingerprint := range own.Fingerprints {
				earlier += fingerprint
			}
		}
		var call *commandlog.PendingCall
		encode := func(dst []byte, at model.Instant) []byte { return piece.AppendTo(dst, at, own, messages) }
		how := commandlog.DurablyEarly
		if piece.Close && (a.Resumes || from > 0) { // closing a flow can release a step that an earlier command has stored
			how = commandlog.Durably
		}
		call, err = parking.Log.Begin(ctx, how, encode)
		if err == nil {
			calls = append(calls, call)
		}
	}
	var first error
	stored := false
	for _, call := range calls {
		answer, failed := call.Wait()
		switch {
		case failed != nil:
		case answer.Code == machine.AnswerError:
			failed = machine.DecodeError(answer.Data)
		case answer.Code == machine.AnswerTargetGone:
			failed = engine.ErrQueueGone
			if len(answer.Data) > 0 {
				failed = &sealedError{machine.DecodeSeals(answer.Data)}
			}
		case answer.Code == machine.AnswerStale:
			failed = errFlowChanged
		}
		first = cmp.Or(first, failed)
		stored = stored || failed == nil || errors.Is(failed, engine.ErrUnknownOutcome)
	}
	err = cmp.Or(first, err)
	if err != nil && stored && !errors.Is(err, engine.ErrUnknownOutcome) {
		return backend.UnknownOutcome(err)
	}
	return err
}

// commandEnd returns the end of the steps that share a command with the one at from.
func commandEnd(a *backend.FlowAddition, parts [][]byte, from int) (to int) {
	maxBytes := flowCommandBytes
	if a.Atomic {
		maxBytes = backend.MaxAtomicBytes
	}
	bytes, edges := 0, 0
	for to = from; to < len(parts) && to-from < model.MaxParts; to++ {
		bytes = bytes + len(parts[to])
		edges = edges + len(a.Steps[to].After)
		if to > from && (bytes > maxBytes || edges > model.MaxStepAfter) {
			break
		}
	}
	return to
}

func (b *Broker) CancelFlow(ctx context.Context, id string) error {
	parking, err := b.flowReplica(ctx)
	if err != nil {
		return err
	}
	a, err := parking.Log.Call(ctx, commandlog.DurablyEvenIfFull, func(dst []byte, at model.Instant) []byte {
		return machine.AppendFlowCancel(dst, at, id)
	})
	if err == nil && a.Code == machine.AnswerAbsent {
		return engine.ErrNotFound
	}
	return err
}

// currentFlows returns the replica of the flows once it has all that was confirmed before. It needs no feature, since without the feature
// there are no flows.
func (b *Broker) currentFlows(ctx context.Context) (*replica.Replica, error) {
	_, parking, err := b.findMessages(ctx, model.ParkingQueue, 0)
	return parking, cmp.Or(err, ctx.Err())
}

func (b *Broker) Flow(ctx context.Context, q backend.FlowQuery) (report backend.FlowReport, err error) {
	parking, err := b.currentFlows(ctx)
	if err != nil {
		return report, err
	}
	report, err = parking.Flows.Get(ctx, q)
	if err != nil {
		return report, err
	}
	if report.Flow.State != model.FlowRunning {
		err = parking.Fsync.Await(ctx, report.Flow.Ended)
	} else if report.Flow.Outcome > model.FlowDone && q.Steps == nil { // OnEnd may act on a failure
		err = parking.Fsync.Await(ctx, b.Now()+parking.State.Ahead())
	}
	if err == nil && q.Activities {
		report.Activities, err = b.stepActivities(ctx, &report)
	}
	b.nameQueues(&report)
	return report, err
}

func (b *Broker) nameQueues(r *backend.FlowReport) {
	t := b.Routes.Load()
	for _, id := range r.Flow.Queues {
		def, _ := t.QueueByID(id)
		r.Names = append(r.Names, def.DeclaredName())
	}
}

func (b *Broker) ListFlows(ctx context.Context, q backend.FlowsQuery) (page backend.FlowsPage, err error) {
	parking, err := b.currentFlows(ctx)
	if err != nil {
		return page, err
	}
	q.Unserved = b.currentUnservedQueues()
	page, err = parking.Flows.List(ctx, q)
	for i := range page.Flows {
		b.nameQueues(&page.Flows[i])
	}
	return page, err
}

// ReadHeldSteps calls replica.Flows.ReadHeldSteps. Repair needs it, because Browse does not reach those messages.
func (b *Broker) ReadHeldSteps(yield func(error) bool) {
	b.Replicas.Of(model.ParkingID).Flows.ReadHeldSteps(yield)
}
