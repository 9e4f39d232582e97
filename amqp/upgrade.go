package amqp

import (
	"context"
	"sync/atomic"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/rabbitmq/amqpargs"
	"github.com/boursemq/bourse/internal/rabbitmq/amqpnote"
)

// The queues and exchanges of clients get StrictLimits, QuorumPriorities, DiscardUnroutable and Delayed without asking for them, and a
// backoff for their delayed retry. Old data has declarations without those settings, so the listener adds them in the background.

// upgradeState says whether a virtual host may have declarations that lack those settings.
type upgradeState struct {
	done   atomic.Bool
	failed bool // the last attempt failed; owned by the monitor
}

// upgradesPerTick bounds how long the monitor is busy with upgrades.
const upgradesPerTick = 50

// upgradedQueue returns q with those settings. It reports whether q is a client's queue that lacks a setting.
func upgradedQueue(q bourse.Queue) (_ bourse.Queue, changed bool) {
	note := amqpnote.Parse(q.Note)
	typ := note.Type
	// With Declared, the policies decide.
	backoff, delays := amqpargs.NotedDelayedRetry(note).DelayedRetry()
	if delays && typ != "" && note.Declared == nil && len(q.Retry.Pauses) == 0 && !amqpargs.HasOwnBackoff(&q) {
		q.Retry = backoff
		changed = true
	}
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
	if err != nil && !u.failed && ctx.Err() == nil {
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
