package amqp

import (
	"context"
	"errors"
	"sync/atomic"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/rabbitmq/amqpnote"
)

// The queues and exchanges of clients get StrictLimits, QuorumPriorities, DiscardUnroutable and Delayed without asking for them. Earlier
// releases did not have those settings, and a cluster lacks them until all its members are upgraded. So the listener does without them when
// it must, and adds them to what clients have declared as soon as it can.

// upgradeState says whether a virtual host may have declarations that lack those settings.
type upgradeState struct {
	done   atomic.Bool
	failed bool // the last attempt failed; owned by the monitor
}

// upgradesPerTick bounds how long the monitor is busy with upgrades.
const upgradesPerTick = 50

// lacksFeature reports whether err means that the broker is too old for a setting.
func lacksFeature(err error) bool { return isAny(err, bourse.ErrOldMember, backend.ErrUnsupported) }

// refusesOnlyASetting reports whether err refuses one of the newer settings. The cluster can serve the client's other requests.
func refusesOnlyASetting(err error) bool {
	refusal, ok := errors.AsType[*engine.FeatureError](err)
	return ok && (refusal.Feature == engine.FeatureAMQPParity || refusal.Feature == engine.FeatureTenants)
}

// lacksTaggedState reports whether err says that a member of the cluster lacks engine.FeatureTaggedState.
func lacksTaggedState(err error) bool {
	refusal, ok := errors.AsType[*engine.FeatureError](err)
	return ok && refusal.Feature == engine.FeatureTaggedState
}

// declareOrEarlier declares d. If the broker is too old for d, it declares earlier.
func (v *vhost) declareOrEarlier(ctx context.Context, d, earlier bourse.Declaration) error {
	err := v.orWithoutDiscard([]bourse.Declaration{d}, func(ds []bourse.Declaration) error { return v.broker.Declare(ctx, ds...) })
	if lacksFeature(err) {
		err = v.broker.Declare(ctx, earlier)
		v.upgrades.done.Store(false)
	}
	return err
}

// orWithoutDiscard calls declare with ds. If the broker is too old for them, it clears DiscardUnroutable in ds, and calls it again.
func (v *vhost) orWithoutDiscard(ds []bourse.Declaration, declare func([]bourse.Declaration) error) error {
	err := declare(ds)
	if !lacksFeature(err) || !v.server.opts.Discard {
		return err
	}
	for i, d := range ds {
		if q, ok := d.(bourse.Queue); ok {
			q.DeadLetter.DiscardUnroutable = false
			ds[i] = q
		}
	}
	defer v.upgrades.done.Store(false)
	return declare(ds)
}

// dryRun returns what declaring ds would change. It may change ds, as orWithoutDiscard does.
func (v *vhost) dryRun(ctx context.Context, ds []bourse.Declaration) (changes []bourse.Change, err error) {
	err = v.orWithoutDiscard(ds, func(ds []bourse.Declaration) error {
		changes, err = v.broker.Reconcile(ctx, bourse.ReconcileOptions{DryRun: true}, ds...)
		return err
	})
	return changes, err
}

// earlierQueue returns q without the settings that its client has not asked for.
func earlierQueue(q bourse.Queue) bourse.Queue {
	q.DeadLetter.DiscardUnroutable = false
	q.StrictLimits = q.ZeroMessages || q.ZeroBytes || q.DeadLetterRefused
	if q.QuorumPriorities {
		q.QuorumPriorities = false
		q.Priorities = 1
	}
	return q
}

func earlierExchange(x bourse.Exchange) bourse.Exchange {
	x.Delayed = false
	return x
}

// upgradedQueue is the inverse of earlierQueue. It reports whether q is a client's queue that lacks a setting.
func upgradedQueue(q bourse.Queue) (_ bourse.Queue, changed bool) {
	typ := amqpnote.Parse(q.Note).Type
	if typ != "" && !q.StrictLimits && (q.MaxMessages > 0 || q.MaxBytes > 0) && q.Overflow != bourse.Block {
		q.StrictLimits = true
		changed = true
	}
	if typ == "quorum" && q.Priorities == 1 {
		q.Priorities = 0
		q.QuorumPriorities = true
		changed = true
	}
	return q, changed
}

// upgradeSome is called by the monitor at every tick. After a failure it waits for a slow tick.
func (v *vhost) upgradeSome(slowTick bool) {
	u := &v.upgrades
	if u.failed && !slowTick || u.done.Swap(true) {
		return
	}
	ctx, cancel := v.server.timers.within(v.server.running, closeTimeout)
	defer cancel()
	all, err := v.broker.DeclarationsContext(backend.LocalView(ctx)) // the monitor must not wait for a quorum
	left := upgradesPerTick
	for i := 0; i < len(all) && err == nil && left > 0; i++ {
		var changed bool
		switch d := all[i].(type) {
		case bourse.Exchange:
			changed, err = v.upgradeExchange(ctx, d)
		case bourse.Queue:
			unlock := v.lockName(d.Name)
			changed, err = v.upgradeQueue(ctx, d)
			if err == nil && !v.followsDiscard(d) {
				changed = true
				err = v.followDiscard(ctx, d.Name)
			}
			unlock()
		}
		if changed {
			left--
		}
	}
	if err != nil && !u.failed && !lacksFeature(err) && ctx.Err() == nil {
		v.server.opts.Logger.Warn("cannot upgrade what AMQP clients have declared", "vhost", v.name, "err", err)
	}
	u.failed = err != nil
	if err != nil || left == 0 {
		u.done.Store(false)
	}
}

func (v *vhost) upgradeExchange(ctx context.Context, x bourse.Exchange) (changed bool, _ error) {
	if x.Delayed || typeOf(x) != amqpnote.Delayed {
		return false, nil
	}
	if now, err := v.broker.ExchangeContext(ctx, x.Name); err != nil || now != x { // Reconcile would bring a deleted exchange back.
		return false, unlessGone(err)
	}
	x.Delayed = true
	_, err := v.broker.Reconcile(ctx, bourse.ReconcileOptions{}, x)
	return true, err
}

// upgradeQueue leaves a queue alone whose settings a program or an operator has changed, since it is theirs. The caller holds lockName.
func (v *vhost) upgradeQueue(ctx context.Context, q bourse.Queue) (changed bool, _ error) {
	want, lacks := upgradedQueue(q)
	if !lacks {
		return false, nil
	}
	source := backend.PartsOf(v.broker).Backend
	t, err := source.Topology(ctx)
	if err != nil {
		return false, err
	}
	def, exists := t.Queue(q.Name)
	if !exists || def.Note != q.Note || !def.Equal(t.Declared(def)) || t.LockedFor(source.Session(), def) != nil {
		return false, nil
	}
	return true, unlessGone(v.broker.Update(ctx, want))
}

// followsDiscard reports whether q treats its unroutable dead letters as Options.Discard says, or is not a queue of AMQP clients.
func (v *vhost) followsDiscard(q bourse.Queue) bool {
	to := model.DeadLetter(q.DeadLetter)
	if !to.HasTarget() || to.DiscardUnroutable == v.server.opts.Discard || q.Exclusive {
		return true
	}
	return !(&model.Settings{Note: q.Note}).OfAMQP()
}

// followDiscard applies Options.Discard to a queue that was created or imported without knowing it. The caller holds lockName.
func (v *vhost) followDiscard(ctx context.Context, name string) error {
	q, err := v.broker.QueueContext(ctx, name)
	if err != nil || v.followsDiscard(q) {
		return unlessGone(err)
	}
	q.DeadLetter.DiscardUnroutable = v.server.opts.Discard
	return unlessGone(v.broker.Update(ctx, q))
}
