package replica

import (
	"context"
	"runtime"
	"slices"
	"time"

	"github.com/boursemq/bourse/internal/embedded/commandlog"
	"github.com/boursemq/bourse/internal/embedded/consumer"
	"github.com/boursemq/bourse/internal/logapi"
	"github.com/boursemq/bourse/internal/machine"
	"github.com/boursemq/bourse/internal/model"
)

// LongCommands splits the work of a long command into bounded steps. In one piece, a command on a queue of millions of messages would hold
// the replica lock for seconds, and stall all other queues of its log.
//
// Updates, purges and changes of the wall clock are prepared in steps before their command. Requeueing and expiry are paced instead: the
// command does a bounded part, and later ticks do the rest.
type LongCommands struct {
	core
	leader    *Leadership
	consumers *consumer.Set

	// preparing is a lock whose wait a context can end. It is held from a local preparation until the answer to its command.
	preparing chan struct{}

	// The replica lock guards the fields below. They belong to the timer that drops abandoned preparations.
	stepCount uint64      // Machine.Steps.Count when the timer was set
	stopTimer func() bool // nil if the timer was never set
}

func longCommandsOf(r *Replica) *LongCommands { return &r.LongCommands }

var (
	// In a cluster a preparation ends by itself, so these two calls need no second call that ends it.
	callPrepareUpdates = newHostCall("prepareUpdates", longCommandsOf,
		func(lc *LongCommands, ctx context.Context, defs []model.QueueDef) (none, error) {
			_, err := lc.prepareUpdates(ctx, defs)
			return none{}, err
		})
	callPreparePurge = newHostCall("preparePurge", longCommandsOf,
		func(lc *LongCommands, ctx context.Context, id model.QueueID) (none, error) {
			_, err := lc.preparePurge(ctx, id)
			return none{}, err
		})
	callPace = newHostCall("pace", longCommandsOf, func(lc *LongCommands, _ context.Context, prefetch int32) (none, error) {
		lc.pace(lc.env.Now(), prefetch)
		return none{}, nil
	})
	callFinish = newHostCall("finish", longCommandsOf, (*LongCommands).finish)
)

// step does a bounded piece of work under the replica lock. Or it returns a command, which is proposed so that all replicas do that piece.
type step func() (cmd commandlog.Encoder, done bool)

// runSteps calls next until it is done. Other commands are applied in between. It returns the error of ctx or of a proposed command.
func (c *core) runSteps(ctx context.Context, how commandlog.Durability, next step) error {
	for ctx.Err() == nil {
		c.state.Lock()
		cmd, done := next()
		c.state.Unlock()
		if done {
			return nil
		}
		if cmd == nil {
			runtime.Gosched() // otherwise this goroutine would take the lock again before a goroutine that waits for it can run
		} else if _, err := c.log.Call(ctx, how, cmd); err != nil {
			return err
		}
	}
	return ctx.Err()
}

// acquire takes a lock that is a channel of capacity 1, unless ctx ends first.
func acquire(ctx context.Context, lock chan<- struct{}) error {
	select {
	case lock <- struct{}{}:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

// preparation is the work that is done ahead of a long command. It changes no state, so without it the command has the same result and only
// takes longer.
type preparation struct {
	work      machine.Work
	queue     model.QueueID
	isLong    func(*machine.Machine) bool
	localStep func(*machine.Machine) (done bool) // takes a step in this replica only
	command   commandlog.Encoder                 // takes a step in all replicas
}

// prepare does all the preparations if one of them is long. The caller must call end after the answer to its command, or after an error.
func (lc *LongCommands) prepare(ctx context.Context, all ...preparation) (end func(), err error) {
	ctx = lc.env.Guard.Shield(ctx)
	end = func() {}
	long := false
	lc.state.Look(func(m *machine.Machine) {
		long = slices.ContainsFunc(all, func(p preparation) bool { return p.isLong(m) })
	})
	switch {
	case !long:
	case lc.alone():
		if err := acquire(ctx, lc.preparing); err != nil {
			return end, err
		}
		for _, p := range all {
			err = lc.runSteps(ctx, commandlog.LazilyEvenIfFull, func() (commandlog.Encoder, bool) {
				return nil, lc.state.ClosingLocked() || p.localStep(lc.state.MachineLocked())
			})
		}
		end = func() { lc.unprepare(all, ctx.Err() != nil) }
	case lc.env.Mode.AnyNode():
		for _, p := range all {
			err = lc.prepareEverywhere(ctx, p)
		}
	}
	return end, err
}

// prepareEverywhere proposes the steps of p. It returns only the error of ctx, since the long command would get any other error too.
func (lc *LongCommands) prepareEverywhere(ctx context.Context, p preparation) error {
	left := -1
	if lc.env.Mode.UnlessDiskFull(ctx, lc.leader.AwaitServing) == nil {
		_ = lc.runSteps(ctx, commandlog.Lazily, func() (commandlog.Encoder, bool) {
			m := lc.state.MachineLocked()
			if left < 0 {
				left = m.MaxSteps() // without a bound, two concurrent updates would restart each other forever
				return p.command, !p.isLong(m)
			}
			left--
			lost := lc.env.Mode.Joining() || p.work == machine.WorkWall && !lc.leader.LeadingLocked() // only the leader's wall clock counts
			return p.command, left == 0 || lost || m.StepsDone(p.work, p.queue)
		})
	}
	return ctx.Err()
}

// unprepare drops local preparations. If the caller gave up, its command may still be on its way and need them, so unprepare first waits
// for a later command.
func (lc *LongCommands) unprepare(all []preparation, gaveUp bool) {
	lc.state.Lock()
	defer lc.state.Unlock()
	if gaveUp && !lc.state.ClosingLocked() {
		lc.state.Go(func() { // ends with the answer, which comes at the latest when the log is closed
			_, _ = lc.log.Call(context.Background(), commandlog.LazilyEvenIfFull, machine.AppendTick)
			lc.unprepare(all, false)
		})
		return
	}
	for _, p := range all {
		lc.state.MachineLocked().Unprepare(p.queue)
	}
	<-lc.preparing
}

// preparationTimeout is how long a replica keeps a preparation after its last step. Its proposer may have given up, or died.
const preparationTimeout = time.Minute

// appliedLocked restarts preparationTimeout if the last commands have taken a step.
func (lc *LongCommands) appliedLocked() {
	count := lc.state.MachineLocked().Steps.Count
	if lc.stepCount == count || lc.state.ClosingLocked() {
		return
	}
	lc.stepCount = count
	lc.stopTimerLocked()
	lc.stopTimer = lc.env.Clock.AfterFunc(preparationTimeout, func() { lc.state.Look((*machine.Machine).UnprepareAll) })
}

func (lc *LongCommands) stopTimerLocked() {
	if lc.stopTimer != nil {
		lc.stopTimer()
	}
}

// PrepareUpdates prepares queues for new settings, whose defaults are filled in. The caller must call end after the answer to its command,
// or after an error.
func (lc *LongCommands) PrepareUpdates(ctx context.Context, defs []model.QueueDef) (end func(), err error) {
	if lc.state.IsProxy() {
		_, err = callPrepareUpdates.do(ctx, lc, defs)
		return func() {}, err
	}
	return lc.prepareUpdates(ctx, defs)
}

func (lc *LongCommands) prepareUpdates(ctx context.Context, defs []model.QueueDef) (end func(), err error) {
	all := make([]preparation, len(defs))
	for i, def := range defs {
		all[i] = preparation{
			work: machine.WorkUpdate, queue: def.ID,
			isLong:    func(m *machine.Machine) bool { return m.UpdateIsLong(def.ID) || !lc.alone() && m.PurgeIsLong(def.ID) },
			localStep: func(m *machine.Machine) bool { return m.PrepareUpdate(def.ID, def.Settings, lc.env.Now()) },
			command:   func(dst []byte, at model.Instant) []byte { return machine.AppendPrepareUpdate(dst, at, def) },
		}
	}
	return lc.prepare(ctx, all...)
}

func (lc *LongCommands) preparePurge(ctx context.Context, id model.QueueID) (end func(), err error) {
	return lc.prepare(ctx, preparation{
		work: machine.WorkPurge, queue: id,
		isLong:    func(m *machine.Machine) bool { return m.PurgeIsLong(id) },
		localStep: func(m *machine.Machine) bool { return m.PreparePurge(id) },
		command:   func(dst []byte, at model.Instant) []byte { return machine.AppendPreparePurge(dst, at, id) },
	})
}

// Purge prepares and proposes the purge of a queue, and returns the answer.
func (lc *LongCommands) Purge(ctx context.Context, id model.QueueID) (_ logapi.Answer, err error) {
	end := func() {}
	if lc.state.IsProxy() {
		_, err = callPreparePurge.do(ctx, lc, id)
	} else {
		end, err = lc.preparePurge(ctx, id)
	}
	defer end()
	if err != nil {
		return logapi.Answer{}, err
	}
	purge := func(dst []byte, at model.Instant) []byte { return machine.AppendPurge(dst, at, id) }
	return lc.log.Call(ctx, commandlog.DurablyEvenIfFull, purge)
}

// allKnowStepsLocked reports whether all replicas know the commands that work in steps.
func (c *core) allKnowStepsLocked() bool { return c.alone() || c.state.MachineLocked().Shared }

// pace tells the machine to leave the rest of long commands to ticks, if a command at the instant at may be long. remotePrefetch is the
// prefetch of a consumer that is about to attach on another node.
func (lc *LongCommands) pace(at model.Instant, remotePrefetch int32) {
	lc.state.Lock()
	prefetch := lc.consumers.TotalPrefetchLocked() + int(remotePrefetch)
	needed := !lc.state.ClosingLocked() && lc.allKnowStepsLocked() && lc.state.MachineLocked().NeedsPace(at, prefetch)
	lc.state.Unlock()
	if needed {
		_ = lc.log.PostAs(commandlog.LazilyEvenIfFull, machine.AppendPace) // the next command would get the same error
	}
}

// paceFor calls pace, here or at a host, before a consumer of this node gets that prefetch. The consumer is already in its Set.
func (lc *LongCommands) paceFor(ctx context.Context, prefetch int32) {
	if lc.state.IsProxy() {
		callPace.tryUntil(ctx, lc, prefetch)
	} else {
		lc.pace(lc.env.Now(), 0)
	}
}

// Finish waits for the steps that paced commands have left in a queue. After an error the steps continue without the caller.
func (lc *LongCommands) Finish(ctx context.Context, id model.QueueID) {
	_, _ = callFinish.do(ctx, lc, id)
}

func (lc *LongCommands) finish(ctx context.Context, id model.QueueID) (none, error) {
	var until uint64
	return none{}, lc.runSteps(ctx, commandlog.LazilyEvenIfFull, func() (commandlog.Encoder, bool) {
		var more bool
		more, until = lc.state.MachineLocked().StepsLeft(id, until)
		return machine.AppendTick, !more
	})
}

// FinishFrees waits until the log knows of all messages that earlier purges and deletions have removed. It does not wait for a stalled
// group, and later purges do not prolong it.
func (lc *LongCommands) FinishFrees(ctx context.Context) {
	ticksLeft := func() (n int) {
		lc.state.Look(func(m *machine.Machine) { n = m.TicksToFree() })
		return n
	}
	for n := ticksLeft(); n > 0; n = min(n-1, ticksLeft()) {
		if _, _, err := lc.log.CallUnlessStalled(ctx, commandlog.LazilyEvenIfFull, machine.AppendTick); err != nil {
			return
		}
	}
}
