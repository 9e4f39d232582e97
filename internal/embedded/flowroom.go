package embedded

import (
	"cmp"
	"context"
	"errors"
	"slices"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/embedded/replica"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/topology"
)

// A queue never refuses a stored step, so Block is applied before steps are stored, from a reading of the queue's length. Submitters that
// read the length at the same time can each fill the room that they have seen.

const (
	// stepOverheadBytes is an upper estimate of what a stored step has besides its names and Message.Size.
	stepOverheadBytes = 96
	// maxUnsentSteps is how many steps may be on their way to a queue before it counts as full, whatever its limits.
	maxUnsentSteps = 4 * backend.MaxAddedSteps
)

func (b *Broker) OfferSteps(ctx context.Context, o backend.StepOffer) (taken backend.StepsTaken, err error) {
	x, err := b.beginAddition(ctx, &o.Addition)
	if err != nil {
		return taken, err
	}
	x.offered = true
	taken, err = x.measureRoom(ctx, o.Awaited)
	if err != nil {
		return backend.StepsTaken{}, err
	}
	if taken.Full == nil {
		return taken, x.finish(ctx)
	}
	if taken.Count == 0 {
		if x.found.Idle >= keepOpenInterval { // a caller with a short timeout never waits long enough for AwaitStepRoom to do this
			x.keepOpen(x.fresh.Run)
		}
		return taken, x.checkGroups(ctx) // a full group does not wait for room in its queue
	}
	x.keepFirst(taken.Count)
	if err := x.compare(ctx); err != nil {
		return backend.StepsTaken{}, err
	}
	return taken, x.finish(ctx)
}

// keepFirst cuts the addition down to its first steps.
func (x *addition) keepFirst(count int) {
	first := *x.given
	first.Steps = first.Steps[:count]
	first.Messages = first.Messages[:count]
	first.Close = false
	x.given = &first
	x.fingerprints = x.fingerprints[:count]
}

// checkQueue is Broker.checkTakesSteps, except that measureRoom has already decided for an offer to a queue with Block, and that the
// steps of a handler may need no room.
func (x *addition) checkQueue(ctx context.Context, t *topology.Topology, id model.QueueID, step string) error {
	err := x.broker.checkTakesSteps(ctx, t, id, step)
	if def, _ := t.QueueByID(id); blocks(&def) && errors.Is(err, backend.ErrQueueFull) && (x.offered || x.exceeds(ctx, id)) {
		return nil
	}
	return err
}

func (x *addition) exceeds(ctx context.Context, id model.QueueID) bool {
	return newHandlerTarget(x.broker, backend.PoolOf(x.broker.Guard.Shield(ctx)), id).exceeds()
}

func blocks(def *model.QueueDef) bool { return def.Limited() && def.Overflow == model.Block }

// blockingTarget is a queue with Block, and the new steps that go to it.
type blockingTarget struct {
	def     model.QueueDef
	indexes []int // in the given steps
}

// blockingTargets returns the queues with Block that get new steps. Callbacks need no room, since they are released much later.
func (x *addition) blockingTargets() (all []*blockingTarget) {
	t := x.broker.Routes.Load()
	byID := map[model.QueueID]*blockingTarget{}
	var few [1]model.QueueID
	harmless := "" // the last queue without Block, which saves routing most steps
	for i := range x.given.Steps {
		m, name := &x.given.Messages[i], x.given.Steps[i].Name
		if m.RoutingKey == harmless || x.given.IsCallback(model.StepKeyOf(name)) {
			continue
		}
		if _, isNew := slices.BinarySearch(x.found.New, i); !isNew {
			continue
		}
		targets, _ := t.Route("", m.RoutingKey, nil, few[:0]) // the default exchange exists
		t.PickShards(targets, m.GroupID, model.StepID(x.given.Flow, name))
		if len(targets) == 0 {
			continue // encodeSteps reports it
		}
		if byID[targets[0]] == nil {
			def, _ := t.QueueByID(targets[0])
			if !blocks(&def) {
				harmless = m.RoutingKey
				continue
			}
			byID[def.ID] = &blockingTarget{def: def}
			all = append(all, byID[def.ID])
		}
		byID[targets[0]].indexes = append(byID[targets[0]].indexes, i)
	}
	return all
}

// measureRoom returns how many of the given steps can be stored now.
func (x *addition) measureRoom(ctx context.Context, awaited model.QueueID) (backend.StepsTaken, error) {
	taken := backend.StepsTaken{Count: len(x.given.Steps)}
	if x.found.Exists && !x.found.Open { // no room would get further steps into the flow
		return taken, nil
	}
	targets := slices.DeleteFunc(x.blockingTargets(), func(t *blockingTarget) bool { return x.exceeds(ctx, t.def.ID) })
	if len(targets) == 0 {
		return taken, nil
	}
	graph := x.given.Digest != 0 // it is stored whole, and most of its steps are released later
	fitting := make([]int, len(targets))
	errs := x.broker.inParallel(ctx, len(targets), func(ctx context.Context, i int) (err error) {
		fitting[i], err = x.countFitting(ctx, targets[i])
		return err
	})
	if err := cmp.Or(errs...); err != nil {
		return taken, err
	}
	for i, target := range targets {
		n := fitting[i]
		if target.def.ID == awaited {
			n = max(n, 1)
		}
		if n == len(target.indexes) || graph && n > 0 || target.indexes[n] >= taken.Count {
			continue
		}
		taken.Count = target.indexes[n]
		taken.Full = &backend.StepWait{Flow: x.given.Flow, Queue: target.def.DeclaredName(), QueueID: target.def.ID}
	}
	isJob := func(s model.NewStep) bool { return !x.given.IsCallback(model.StepKeyOf(s.Name)) }
	if taken.Full != nil && (graph || !slices.ContainsFunc(x.given.Steps[:taken.Count], isJob)) {
		taken.Count = 0 // callbacks alone would start a flow that runs OnEnd if its submitter gives up
	}
	return taken, nil
}

// countFitting returns for how many of its steps a queue has room, after the steps that are still on their way to it. A step fits if the
// queue is below MaxBytes before it, so that no step is too large to ever fit.
func (x *addition) countFitting(ctx context.Context, target *blockingTarget) (int, error) {
	b := x.broker
	holder := b.Replicas.Of(target.def.ID)
	if holder == nil {
		return len(target.indexes), nil // encodeSteps reports that the queue is gone
	}
	unsent, err := x.parking.Flows.UnsentTo(ctx, target.def.ID)
	if err != nil || unsent > maxUnsentSteps {
		return 0, err
	}
	if err := holder.Log.AwaitCurrent(ctx); err != nil { // the replica must have the steps that are no longer unsent
		return 0, err
	}
	sizes := append([]uint32{1}, slices.Repeat([]uint32{x.estimateSize(target.indexes[0])}, unsent)...)
	for _, i := range target.indexes[:len(target.indexes)-1] {
		size := uint32(0)
		if target.def.MaxBytes > 0 {
			size = x.estimateSize(i)
		}
		sizes = append(sizes, size)
	}
	n, err := holder.Backpressure.CountFitting(ctx, target.def.ID, sizes)
	return max(0, n-unsent), err
}

func (x *addition) estimateSize(i int) uint32 {
	names := 2*len(x.given.Flow) + len(x.given.Steps[i].Name)
	return uint32(stepOverheadBytes + names + x.given.Messages[i].Size())
}

func (b *Broker) AwaitStepRoom(ctx context.Context, w backend.StepWait) error {
	parking, err := b.flowReplica(ctx)
	if err != nil {
		return err
	}
	_, holder, err := b.find(ctx, w.Queue, w.QueueID)
	if err != nil {
		return err
	}
	report, err := parking.Flows.Get(ctx, backend.FlowQuery{ID: w.Flow})
	if err != nil && !errors.Is(err, engine.ErrNotFound) {
		return err
	}
	if err != nil { // no step is stored yet
		return b.awaitRoom(b.Guard.Shield(ctx), parking, holder, w.QueueID)
	}
	if report.Flow.Open {
		open := backend.FlowAddition{FlowAddition: model.FlowAddition{Flow: w.Flow, FlowSettings: report.Flow.FlowSettings}}
		defer b.newAddition(&open, parking).keepOpenMeanwhile(report.Flow.Run)()
	}
	waiting, stop := context.WithCancel(b.Guard.Shield(ctx))
	results := make(chan error, 2)
	// Both goroutines end with stop at the latest, and this call waits for them.
	go func() { results <- b.awaitRoom(waiting, parking, holder, w.QueueID) }()
	go func() {
		_, err := parking.Flows.Get(waiting, backend.FlowQuery{ID: w.Flow, Wait: true})
		if errors.Is(err, engine.ErrNotFound) {
			err = nil
		}
		results <- err
	}()
	err = <-results
	stop()
	<-results
	return cmp.Or(ctx.Err(), err)
}

func (b *Broker) awaitRoom(ctx context.Context, parking, holder *replica.Replica, queue model.QueueID) error {
	if err := parking.Flows.AwaitSentTo(ctx, queue); err != nil {
		return err
	}
	if err := holder.Log.AwaitCurrent(ctx); err != nil {
		return err
	}
	return holder.Backpressure.AwaitBelowLimits(ctx, queue)
}
