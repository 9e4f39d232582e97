package replica

import (
	"context"

	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/machine"
)

// Secure returns when what the machine has done at a time is on stable storage. A local log applies verdicts before it
// syncs them. That of a cluster syncs everything first.
func (s *Replica) Secure(ctx context.Context, done machine.Instant) error {
	if s.InMemory || s.env.Mode.SyncsFirst() || !s.Leads.Load() || int64(done) < s.synced.Load() {
		return nil
	}
	at := s.env.Now()
	_, err := s.Call(ctx, Freeing, func(dst []byte, _ machine.Instant) []byte { return machine.AppendTick(dst, at) })
	if err == nil {
		s.synced.Store(int64(at) + s.ahead.Load()) // no command behind the tick has an earlier time
	}
	return err
}

// Track returns what a queue knows of a message id, or false if the replica does not have the queue.
func (s *Replica) Track(queue machine.QueueID, id string) (t backend.Tracked, ok bool) {
	ok = s.inQueue(queue, func(q *machine.Queue) {
		t = backend.Tracked{QueueID: queue, Offset: s.m.Offset, Tracks: q.Def.Status.Window != 0, KnowsAll: q.KnowsAll()}
		t.Status, t.Found = q.Status(id, s.nowLocked())
	})
	return t, ok
}
