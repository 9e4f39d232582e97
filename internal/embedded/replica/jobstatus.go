package replica

import (
	"context"
	"maps"
	"slices"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/machine"
	"github.com/boursemq/bourse/internal/model"
)

// A watch waits for the end of a job. Every replica applies every command, so it needs neither the leader nor a command of its own, and a
// change of leaders does not concern it. It costs a map entry: the goroutine that applies commands looks up the ids that have ended.

// watch is one call of Replica.Watch.
type watch struct {
	replica *Replica // fixed, as is this whole block
	queue   model.QueueID
	id      string
	done    func(backend.Tracked, error)

	result backend.Tracked // set when it leaves Replica.watches, like err
	err    error
	cancel context.CancelCauseFunc // ends the wait at a host; nil: it waits here; guarded by Replica.mu
}

// queueWatches is the watches of one queue, by the key of their id.
type queueWatches map[model.IDKey]map[*watch]struct{}

// Watch calls done once: when the job with an id has ended and that is durable, when the queue no longer knows the id, or with an error.
// done is called without a lock, and must not block.
func (r *Replica) Watch(queue model.QueueID, id string, done func(backend.Tracked, error)) backend.Abandoner {
	w := &watch{replica: r, queue: queue, id: id, done: done}
	r.mu.Lock()
	if r.closing {
		err := r.session.err
		r.mu.Unlock()
		done(backend.Tracked{}, err)
		return w
	}
	defer r.mu.Unlock()
	if r.IsGuest() {
		r.watchAtHostLocked(w)
		return w
	}
	q := r.m.Queues[queue]
	if w.isOverLocked(q) {
		r.reportLocked([]*watch{w})
		return w
	}
	if r.watches == nil {
		r.watches = map[model.QueueID]queueWatches{}
	}
	if r.watches[queue] == nil {
		r.watches[queue] = queueWatches{}
		q.Watch(true)
	}
	all, key := r.watches[queue], model.KeyOf([]byte(id))
	if all[key] == nil {
		all[key] = map[*watch]struct{}{}
	}
	all[key][w] = struct{}{}
	return w
}

// askEnd is set by init, since it and Watch refer to each other.
var askEnd question[messageID, backend.Tracked]

func init() {
	askEnd = newQuestion("watch", func(r *Replica, ctx context.Context, m messageID) (t backend.Tracked, err error) {
		done := make(chan struct{})
		w := r.Watch(m.Queue, m.ID, func(result backend.Tracked, failed error) {
			t = result
			err = failed
			close(done)
		})
		defer context.AfterFunc(ctx, func() { w.Abandon(ctx.Err()) })()
		<-done
		return t, err
	})
}

// watchAtHostLocked is Watch for a guest. Such a watch costs a goroutine here, and one at the host.
func (r *Replica) watchAtHostLocked(w *watch) {
	var ctx context.Context
	ctx, w.cancel = context.WithCancelCause(context.Background())
	cancel := w.cancel
	r.goroutines.Go(func() { // ends with the job, by Abandon, or with the log
		defer cancel(nil)
		t, err := askEnd.ask(ctx, r, messageID{w.queue, w.id})
		if err != nil && ctx.Err() != nil {
			err = context.Cause(ctx)
		}
		w.done(t, err)
	})
}

// isOverLocked takes the result of w from q, which is nil if the queue is gone. It returns false if the job has not ended.
func (w *watch) isOverLocked(q *machine.Queue) bool {
	if q == nil {
		w.err = engine.ErrQueueGone
		return true
	}
	w.result = w.replica.trackLocked(q, w.id)
	return !w.result.Tracks || !w.result.Found || w.result.Final()
}

// Abandon implements backend.Abandoner.
func (w *watch) Abandon(why error) {
	r := w.replica
	r.mu.Lock()
	listed, cancel := r.unwatchLocked(w), w.cancel
	r.mu.Unlock()
	if listed {
		w.done(backend.Tracked{}, why)
	} else if cancel != nil {
		cancel(why)
	}
}

// unwatchLocked removes w, and reports whether it was there.
func (r *Replica) unwatchLocked(w *watch) bool {
	all, key := r.watches[w.queue], model.KeyOf([]byte(w.id))
	if _, listed := all[key][w]; !listed {
		return false
	}
	delete(all[key], w)
	if len(all[key]) == 0 {
		delete(all, key)
	}
	if len(all) == 0 {
		delete(r.watches, w.queue)
		if q := r.m.Queues[w.queue]; q != nil {
			q.Watch(false)
		}
	}
	return true
}

// checkWatchesLocked reports the jobs that the last commands have ended. After a snapshot has replaced the machine, any may have.
func (r *Replica) checkWatchesLocked(restored bool) {
	var over []*watch
	for id, watches := range r.watches {
		q, all := r.m.Queues[id], true
		var keys []model.IDKey
		if q != nil {
			q.Watch(true)
			keys, all = q.Ended()
		}
		if all || restored || q.Def.Status.Window == 0 {
			keys = slices.Collect(maps.Keys(watches))
		}
		for _, key := range keys {
			for w := range watches[key] {
				if w.isOverLocked(q) {
					r.unwatchLocked(w)
					over = append(over, w)
				}
			}
		}
	}
	if len(over) > 0 {
		r.reportLocked(over)
	}
}

// reportLocked passes on the results of watches once they are durable. One fsync serves them all. The replica is not closing.
func (r *Replica) reportLocked(over []*watch) {
	now := r.m.Now
	r.goroutines.Go(func() { // ends when the log answers or is closed, and Close waits for it
		var failed error
		if slices.ContainsFunc(over, func(w *watch) bool { return w.err == nil && w.result.Final() }) {
			failed = r.AwaitDurable(context.Background(), now)
		}
		for _, w := range over {
			if w.err == nil && w.result.Final() && failed != nil {
				w.result = backend.Tracked{}
				w.err = failed
			}
			w.done(w.result, w.err)
		}
	})
}

// takeWatchesLocked removes all watches, and returns them.
func (r *Replica) takeWatchesLocked() (all []*watch) {
	for _, watches := range r.watches {
		for _, same := range watches {
			all = slices.AppendSeq(all, maps.Keys(same))
		}
	}
	for _, w := range all {
		r.unwatchLocked(w)
	}
	return all
}
