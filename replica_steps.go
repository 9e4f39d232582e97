package bourse

import (
	"context"
	"runtime"
	"slices"
	"time"

	"github.com/boursemq/bourse/internal/machine"
)

// prepare calls step until the machine has prepared a command for queues, if that is long. Other commands are applied in between.
// The caller must call end after the answer to the command, or after an error. s may be nil.
func (s *shard) prepare(ctx context.Context, ids []queueID, long, step func(*machine.Machine, queueID) bool) (end func(), err error) {
	ask := func(f func(*machine.Machine, queueID) bool, id queueID) bool {
		s.mu.Lock()
		defer s.mu.Unlock()
		return s.over || f(s.m, id)
	}
	if s == nil || !s.alone() || !slices.ContainsFunc(ids, func(id queueID) bool { return ask(long, id) }) {
		return func() {}, nil
	}
	ctx = s.b.guard.Shield(ctx)
	select {
	case s.preparing <- struct{}{}:
	case <-ctx.Done():
		return func() {}, ctx.Err()
	}
	for _, id := range ids {
		for ctx.Err() == nil && !ask(step, id) {
			runtime.Gosched() // or this goroutine would have mu again before one that waits for it runs
		}
	}
	return func() { s.unprepare(ids, ctx.Err() != nil) }, ctx.Err()
}

// unprepare ends what prepare has begun. If the caller gave up, its command may still be on its way and need it.
func (s *shard) unprepare(ids []queueID, gaveUp bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if gaveUp && !s.over {
		s.starts.Go(func() { // ends with the answer, which comes at the latest when the log is closed
			_, _ = s.call(context.Background(), passing, machine.AppendTick)
			s.unprepare(ids, false)
		})
		return
	}
	for _, id := range ids {
		s.m.Unprepare(id)
	}
	<-s.preparing
}

// pace makes the machine work in steps, if a command at that time may be long. Nodes of earlier releases would not know the command.
func (s *shard) pace(at instant) {
	s.mu.Lock()
	needed := !s.over && (s.alone() || s.m.Shared) && s.m.NeedsPace(at, s.prefetch)
	s.mu.Unlock()
	if needed {
		_ = s.propose(&posting{b: s.b, how: passing, encode: machine.AppendPace}) // the next command finds an error too
	}
}

// finish waits for the steps that a command has left in a queue. After an error they go on without the caller.
func (s *shard) finish(ctx context.Context, id queueID) {
	for until, more := uint64(0), true; more; {
		s.mu.Lock()
		more, until = s.m.StepsLeft(id, until)
		s.mu.Unlock()
		if more {
			_, err := s.call(ctx, passing, machine.AppendTick)
			more = err == nil
		}
	}
}

// prepareReplicas is prepare for a shard to which all nodes propose: it proposes step until the work is done, if that is long. Nodes of
// earlier releases would not know these commands. s may be nil.
func (s *shard) prepareReplicas(ctx context.Context, work machine.Work, id queueID, step func([]byte, instant) []byte) error {
	if s == nil || !s.b.members.shared.Load() {
		return nil
	}
	s.mu.Lock()
	more := work == machine.WorkWall || work == machine.WorkUpdate && s.m.UpdateIsLong(id) || s.m.PurgeIsLong(id)
	left := s.m.MostSteps() // two updates at a time would make each other begin again for ever
	s.mu.Unlock()
	for ; more && left > 0; left-- {
		err := s.serves(s.b.guard.Shield(ctx))
		if err == nil {
			_, err = s.call(ctx, lazily, step)
		}
		if err != nil {
			return ctx.Err() // a step changes nothing, and the command itself finds any other error
		}
		s.mu.Lock()
		more = !s.m.StepsDone(work, id) && (work != machine.WorkWall || s.leading) // the clock that counts is the leader's
		s.mu.Unlock()
	}
	return nil
}

// keepPrepared is how long a replica keeps a preparation after its last step. Its proposer may have given up, or died.
const keepPrepared = time.Minute

func (s *shard) watchStepsLocked() {
	if s.steps == s.m.Steps.Count || s.over {
		return
	}
	if s.steps = s.m.Steps.Count; s.stopSteps != nil {
		s.stopSteps()
	}
	s.stopSteps = s.b.clock.AfterFunc(keepPrepared, func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		s.m.UnprepareAll()
	})
}

// draft is machine.Machine.Prepare.
func (s *shard) draft(d *machine.Draft) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.m.Prepare(d, s.yieldLocked)
}

// rehearse is machine.Machine.Rehearse.
func (s *shard) rehearse(d *machine.Draft) (machine.Reconciled, []machine.QueueDef, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.m.Rehearse(d, s.yieldLocked)
}

// purge empties a queue of s.
func (s *shard) purge(ctx context.Context, id queueID) (Answer, error) {
	end, err := s.prepare(ctx, []queueID{id}, (*machine.Machine).PurgeIsLong, (*machine.Machine).PreparePurge)
	defer end()
	if err == nil {
		err = s.prepareReplicas(ctx, machine.WorkPurge, id, func(dst []byte, at instant) []byte {
			return machine.AppendPreparePurge(dst, at, id)
		})
	}
	if err != nil {
		return Answer{}, err
	}
	return s.call(ctx, freeing, func(dst []byte, at instant) []byte { return machine.AppendPurge(dst, at, id) })
}

// evictsMany reports whether an update to def should make the queue evict in steps.
func (s *shard) evictsMany(def machine.QueueDef) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return (s.alone() || s.m.Shared) && s.m.EvictsMany(def.ID, def.Settings)
}
