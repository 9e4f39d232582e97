package bourse

import (
	"context"

	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/machine"
)

// secure returns when what the machine has done at a time is on stable storage. A local log applies verdicts before it
// syncs them. That of a cluster syncs everything first.
func (s *shard) secure(ctx context.Context, done instant) error {
	if s.inMemory || s.b.mode.syncsFirst() || !s.leads.Load() || int64(done) < s.synced.Load() {
		return nil
	}
	at := s.b.now()
	_, err := s.call(ctx, freeing, func(dst []byte, _ instant) []byte { return machine.AppendTick(dst, at) })
	if err == nil {
		s.synced.Store(int64(at) + s.ahead.Load()) // no command behind the tick has an earlier time
	}
	return err
}

// track returns what a queue knows of a message id, or false if the replica does not have the queue.
func (s *shard) track(queue queueID, id string) (t backend.Tracked, ok bool) {
	ok = s.inQueue(queue, func(q *machine.Queue) {
		t = backend.Tracked{QueueID: queue, Offset: s.m.Offset, Tracks: q.Def.Status.Window != 0, KnowsAll: q.KnowsAll()}
		t.Status, t.Found = q.Status(id, max(s.m.Now, s.b.now()+s.m.Ahead))
	})
	return t, ok
}
