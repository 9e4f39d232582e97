package replica

import (
	"context"
	"runtime"
	"slices"
	"time"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/machine"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/topology"
)

// A command on a queue of millions of messages would hold the lock for seconds, and stall all other queues of its log. So such work is done
// in bounded steps, before the command (prepare, Draft, adjustClock) or after it (pace, Finish). drive runs the steps for all of them.

// step does or plans a bounded piece of work, under the lock. A command that it returns is proposed, so that all replicas do the piece.
type step func() (cmd Encoder, done bool)

// drive takes steps until one is done. Other commands are applied in between. It returns the error of ctx or of a command.
func (r *Replica) drive(ctx context.Context, how Durability, next step) error {
	for ctx.Err() == nil {
		r.mu.Lock()
		cmd, done := next()
		r.mu.Unlock()
		if done {
			return nil
		}
		if cmd == nil {
			runtime.Gosched() // otherwise this goroutine would retake mu before one that waits for it runs
		} else if _, err := r.Call(ctx, how, cmd); err != nil {
			return err
		}
	}
	return ctx.Err()
}

// yieldLocked releases mu for a moment, between steps that the machine takes by itself.
func (r *Replica) yieldLocked() {
	r.mu.Unlock()
	runtime.Gosched()
	r.mu.Lock()
}

// preparation is the work that a long command needs first. It changes no state, so the command is right without it, only slower.
type preparation struct {
	work    machine.Work
	queue   model.QueueID
	long    func() bool        // called under the lock, as is inPlace
	inPlace func() (done bool) // takes a step in this replica alone
	command Encoder            // takes a step in all replicas
}

// prepare does the preparations, if one of them is long. The caller must call end after the answer to its command, or after an error.
func (r *Replica) prepare(ctx context.Context, all ...preparation) (end func(), err error) {
	ctx = r.env.Guard.Shield(ctx)
	end = func() {}
	long := false
	r.Look(func(*machine.Machine) { long = slices.ContainsFunc(all, func(p preparation) bool { return p.long() }) })
	switch {
	case !long:
	case r.Alone():
		if err := acquire(ctx, r.preparing); err != nil {
			return end, err
		}
		for _, p := range all {
			err = r.drive(ctx, Passing, func() (Encoder, bool) { return nil, r.closing || p.inPlace() })
		}
		end = func() { r.unprepare(all, ctx.Err() != nil) }
	case r.env.Mode.AnyNode(): // nodes of earlier releases would not know the commands
		for _, p := range all {
			err = r.prepareEverywhere(ctx, p)
		}
	}
	return end, err
}

func acquire(ctx context.Context, token chan<- struct{}) error {
	select {
	case token <- struct{}{}:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

// prepareEverywhere proposes the steps of p. It returns only the error of ctx: the command itself finds any other.
func (r *Replica) prepareEverywhere(ctx context.Context, p preparation) error {
	left := -1
	if r.env.Mode.UnlessDegraded(ctx, r.Serves) == nil {
		_ = r.drive(ctx, Lazily, func() (Encoder, bool) {
			if left < 0 {
				left = r.m.MaxSteps() // a bound, since two concurrent updates would restart each other forever
				return p.command, !p.long()
			}
			left--
			lost := r.env.Mode.Waits() || p.work == machine.WorkWall && !r.leading // the clock that counts is the leader's
			return p.command, left == 0 || lost || r.m.StepsDone(p.work, p.queue)
		})
	}
	return ctx.Err()
}

// unprepare drops what was prepared in place. If the caller gave up, its command may still be on its way and need it.
func (r *Replica) unprepare(all []preparation, gaveUp bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if gaveUp && !r.closing {
		r.goroutines.Go(func() { // ends with the answer, which comes at the latest when the log is closed
			_, _ = r.Call(context.Background(), Passing, machine.AppendTick)
			r.unprepare(all, false)
		})
		return
	}
	for _, p := range all {
		r.m.Unprepare(p.queue)
	}
	<-r.preparing
}

// keepPrepared is how long a replica keeps a preparation after its last step. Its proposer may have given up, or died.
const keepPrepared = time.Minute

// stepWatch drops abandoned preparations. It is guarded by Replica.mu.
type stepWatch struct {
	count uint64      // m.Steps.Count when the timer was set
	stop  func() bool // stops the timer; nil: it was never set
}

func (r *Replica) watchStepsLocked() {
	if r.steps.count == r.m.Steps.Count || r.closing {
		return
	}
	r.steps.count = r.m.Steps.Count
	if r.steps.stop != nil {
		r.steps.stop()
	}
	r.steps.stop = r.env.Clock.AfterFunc(keepPrepared, func() { r.Look((*machine.Machine).UnprepareAll) })
}

// PrepareUpdates is prepare for new settings of queues, which have their defaults.
func (r *Replica) PrepareUpdates(ctx context.Context, defs []model.QueueDef) (end func(), err error) {
	if r.IsGuest() {
		_, err = askPrepareUpdates.ask(ctx, r, defs)
		return func() {}, err
	}
	return r.prepareUpdates(ctx, defs)
}

// In a cluster a preparation ends by itself.
var (
	askPrepareUpdates = newQuestion("prepareUpdates", func(r *Replica, ctx context.Context, defs []model.QueueDef) (none, error) {
		_, err := r.prepareUpdates(ctx, defs)
		return none{}, err
	})
	askPreparePurge = newQuestion("preparePurge", func(r *Replica, ctx context.Context, id model.QueueID) (none, error) {
		_, err := r.preparePurge(ctx, id)
		return none{}, err
	})
)

func (r *Replica) prepareUpdates(ctx context.Context, defs []model.QueueDef) (end func(), err error) {
	all := make([]preparation, len(defs))
	for i, def := range defs {
		all[i] = preparation{
			work: machine.WorkUpdate, queue: def.ID,
			long:    func() bool { return r.m.UpdateIsLong(def.ID) || !r.Alone() && r.m.PurgeIsLong(def.ID) },
			inPlace: func() bool { return r.m.PrepareUpdate(def.ID, def.Settings, r.env.Now()) },
			command: func(dst []byte, at model.Instant) []byte { return machine.AppendPrepareUpdate(dst, at, def) },
		}
	}
	return r.prepare(ctx, all...)
}

func (r *Replica) preparePurge(ctx context.Context, id model.QueueID) (end func(), err error) {
	return r.prepare(ctx, preparation{
		work: machine.WorkPurge, queue: id,
		long:    func() bool { return r.m.PurgeIsLong(id) },
		inPlace: func() bool { return r.m.PreparePurge(id) },
		command: func(dst []byte, at model.Instant) []byte { return machine.AppendPreparePurge(dst, at, id) },
	})
}

// Purge empties a queue of r.
func (r *Replica) Purge(ctx context.Context, id model.QueueID) (_ engine.Answer, err error) {
	end := func() {}
	if r.IsGuest() {
		_, err = askPreparePurge.ask(ctx, r, id)
	} else {
		end, err = r.preparePurge(ctx, id)
	}
	defer end()
	if err != nil {
		return engine.Answer{}, err
	}
	return r.Call(ctx, Freeing, func(dst []byte, at model.Instant) []byte { return machine.AppendPurge(dst, at, id) })
}

// EvictsMany reports whether an update to def should make the queue evict in steps.
func (r *Replica) EvictsMany(def model.QueueDef) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.knowsStepsLocked() && r.m.EvictsMany(def.ID, def.Settings)
}

// pace tells the machine to leave the rest of long commands to ticks, if a command at the instant at may be long.
// prefetch is that of consumers on other nodes.
func (r *Replica) pace(at model.Instant, prefetch int32) {
	r.mu.Lock()
	needed := !r.closing && r.knowsStepsLocked() && r.m.NeedsPace(at, r.prefetch+int(prefetch))
	r.mu.Unlock()
	if needed {
		_ = r.Propose(&posting{env: r.env, how: Passing, encode: machine.AppendPace}) // the next command finds an error too
	}
}

var askPace = newQuestion("pace", func(r *Replica, _ context.Context, prefetch int32) (none, error) {
	r.pace(r.env.Now(), prefetch)
	return none{}, nil
})

// paceFor is pace before the attach of a consumer that is registered.
func (r *Replica) paceFor(prefetch int32) {
	if r.IsGuest() {
		askPace.glance(r, prefetch)
	} else {
		r.pace(r.env.Now(), 0)
	}
}

var askFinish = newQuestion("finish", func(r *Replica, ctx context.Context, id model.QueueID) (none, error) {
	var until uint64
	return none{}, r.drive(ctx, Passing, func() (Encoder, bool) {
		var more bool
		more, until = r.m.StepsLeft(id, until)
		return machine.AppendTick, !more
	})
})

// Finish waits for the steps that a command has left in a queue. After an error they continue without the caller.
func (r *Replica) Finish(ctx context.Context, id model.QueueID) { _, _ = askFinish.ask(ctx, r, id) }

var askFollows = newQuestion("follows", func(r *Replica, ctx context.Context, o topology.Outline) (none, error) {
	return none{}, r.await(ctx, func(m *machine.Machine) bool { return m.Follows(o) })
})

// awaitPlaced is Place for a guest. The hosts propose the commands, since they follow the same topology.
func (r *Replica) awaitPlaced(ctx context.Context, o topology.Outline) bool {
	same := false
	r.Look(func(*machine.Machine) { same = r.followed != nil && r.followed.Same(o) })
	if same {
		return true
	}
	if ctx.Err() != nil {
		return false
	}
	log, _ := r.Log.(engine.Asker) // only such a log calls Visit
	if _, err := askFollows.askHost(ctx, r, log, o); err != nil {
		return false
	}
	r.Look(func(*machine.Machine) { r.followed = &o })
	return true
}

// Place proposes the commands that a Raft group needs to match plan, until this replica matches it, whichever node's command did that. It
// returns false if ctx ends or the log is closed.
func (r *Replica) Place(ctx context.Context, plan topology.Plan) bool {
	var answered chan struct{} // of the command under way; nil: none is
	for ready := false; ; {
		r.mu.Lock()
		step, changed, moves := r.m.NextPlacement(plan), r.changed, r.moves.Load()
		r.mu.Unlock()
		switch {
		case isGuest(moves):
			if placed := r.awaitPlaced(ctx, plan.Outline()); placed || r.moves.Load() == moves {
				return placed
			}
			continue
		case step == nil:
			return true
		case !ready:
			ready = ctx.Err() == nil && r.Serves(ctx) == nil
			if !ready {
				return false
			}
			continue
		case answered == nil:
			answered = make(chan struct{})
			if r.Propose(&PendingCall{posting: posting{env: r.env, how: Freeing, encode: step.AppendTo}, ctx: ctx, done: answered}) != nil {
				return false
			}
		}
		select {
		case <-changed:
		case <-answered:
			answered = nil
		case <-ctx.Done():
			return false
		}
	}
}
