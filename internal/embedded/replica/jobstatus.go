package replica

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"slices"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/machine"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/payload"
)

// Jobs reads what a queue knows about single messages: their status by ID, their progress, and the list of finished ones. It also lets
// callers wait for the end of a job.
//
// Such a wait is called a watch. Every replica applies every command, so a watch needs neither the leader nor a command of its own, and a
// change of leaders does not affect it. It costs a map entry and no goroutine: the goroutine that applies commands looks up the IDs that
// have ended.
type Jobs struct {
	core
	leader *Leadership
	fsync  *Fsync

	watches map[model.QueueID]queueWatches // no inner map is empty; guarded by the replica lock
}

// queueWatches has the watches of one queue, by the key of their message ID.
type queueWatches map[model.IDKey]map[*watch]struct{}

// watch is one call of Jobs.Watch.
type watch struct {
	// These are fixed.
	jobs  *Jobs
	queue model.QueueID
	id    string
	done  func(backend.Tracked, error)

	// These are set when the watch leaves Jobs.watches.
	result backend.Tracked
	read   func(*payload.Values) // completes result; may be nil
	err    error

	cancel context.CancelCauseFunc // ends the wait at a host; nil while it waits on this node; guarded by the replica lock
}

// messageInQueue names a message of a queue by its ID.
type messageInQueue struct {
	Queue model.QueueID
	ID    string
}

// unackedDelivery names an unacked delivery.
type unackedDelivery struct {
	Queue    model.QueueID
	Consumer model.ConsumerID
	Ticket   backend.Ticket
}

type finishedRequest struct {
	Queue   model.QueueID
	Request backend.FinishedRequest
}

func jobsOf(r *Replica) *Jobs { return &r.Jobs }

var (
	callTrack    = newHostCall("track", jobsOf, (*Jobs).track)
	callFinished = newHostCall("finished", jobsOf, (*Jobs).finished)
	callInbox    = newHostCall("seen", jobsOf, (*Jobs).readInbox)
	callProgress = newHostCall("progress", jobsOf, (*Jobs).readProgress)

	// callWatch is set by init, since it and Watch refer to each other.
	callWatch hostCall[*Jobs, messageInQueue, backend.Tracked]
)

func init() { callWatch = newHostCall("watch", jobsOf, (*Jobs).awaitEnd) }

// Track returns what a queue knows about a message ID. The error is ErrNotFound if the replica does not have the queue.
func (j *Jobs) Track(ctx context.Context, queue model.QueueID, id string) (backend.Tracked, error) {
	return callTrack.do(ctx, j, messageInQueue{queue, id})
}

func (j *Jobs) track(ctx context.Context, m messageInQueue) (t backend.Tracked, _ error) {
	var stored machine.Entry
	err := j.readValues(m.Queue, func(q *machine.Queue) func(*payload.Values) {
		t = j.trackLocked(q, m.ID)
		if t.Found && t.Fate == 0 && j.log.HasUnsynced() {
			_, stored, _ = q.Locate(t.Position)
		}
		return statusReaderLocked(q, &t.Status)
	})
	if errors.Is(err, engine.ErrQueueGone) {
		return t, engine.ErrNotFound
	}
	if err != nil && t.Fate != 0 { // a job in the queue can be shown, signalled and aborted without a value
		return t, err
	}
	if err := j.fsync.AwaitJournal(ctx, m.Queue, t.Journal); err != nil {
		return t, err
	}
	// A caller may take a status as proof that a publish with an unknown outcome has been stored.
	return t, j.log.AwaitDurable(ctx, stored.Ref)
}

// statusReaderLocked returns the function that reads the values of s, or nil if it has none to read.
func statusReaderLocked(q *machine.Queue, s *model.Status) func(*payload.Values) {
	var stored results
	stored.noteLocked(q, &s.Text)
	pins := q.Pins(s.Position.Number())
	if stored == nil && pins == "" && len(s.Journal) <= model.MaxValueBytes {
		return nil
	}
	return func(v *payload.Values) {
		stored.read(v)
		showValues(v, pins, &s.Progress, &s.Journal)
	}
}

func (j *Jobs) trackLocked(q *machine.Queue, id string) backend.Tracked {
	offset := j.state.MachineLocked().Offset
	t := backend.Tracked{QueueID: q.Def.ID, Offset: offset, Tracks: q.Def.Status.Window != 0, KnowsAll: q.KnowsAll()}
	t.Status, t.Found = q.Status(id, j.state.NowLocked())
	return t
}

// Finished returns a page of the finished jobs that a queue lists, once their outcomes are durable.
func (j *Jobs) Finished(ctx context.Context, queue model.QueueID, req *backend.FinishedRequest) (backend.FinishedPage, error) {
	return callFinished.do(ctx, j, finishedRequest{queue, *req})
}

func (j *Jobs) finished(ctx context.Context, a finishedRequest) (page backend.FinishedPage, _ error) {
	req, lists := &a.Request, false
	err := j.readValues(a.Queue, func(q *machine.Queue) func(*payload.Values) {
		lists = q.Def.Status.List
		if !lists {
			return nil
		}
		page = j.finishedLocked(q, req)
		var stored results
		for i := range page.Jobs {
			stored.noteLocked(q, &page.Jobs[i].Status.Text)
		}
		return stored.read
	})
	switch {
	case errors.Is(err, engine.ErrQueueGone):
		return page, engine.ErrNotFound
	case !lists:
		return page, backend.ErrNoList
	case err != nil && !errors.Is(err, payload.ErrValueLost), len(page.Jobs) == 0:
		return page, err
	}
	return page, j.fsync.Await(ctx, page.Jobs[0].Position.At)
}

// maxResultsBytes ends a page of finished jobs early.
const maxResultsBytes = 4 << 20

func (j *Jobs) finishedLocked(q *machine.Queue, req *backend.FinishedRequest) backend.FinishedPage {
	found, next := q.Finished(req.Before, req.Only, req.Limit, j.state.NowLocked())
	page, bytes := backend.FinishedPage{Next: next}, 0
	for _, f := range found {
		page.Jobs = append(page.Jobs, backend.Finished{Finished: f, Offset: j.state.MachineLocked().Offset})
		bytes += model.ValueBytes(f.Status.Text)
		if bytes > maxResultsBytes {
			page.Next = f.Position
			break
		}
	}
	return page
}

// inboxHas implements consumer.Replica.InboxHas.
func (j *Jobs) inboxHas(ctx context.Context, queue model.QueueID, id string) (bool, error) {
	return callInbox.do(ctx, j, messageInQueue{queue, id})
}

func (j *Jobs) readInbox(_ context.Context, m messageInQueue) (seen bool, _ error) {
	if !j.state.InQueue(m.Queue, func(q *machine.Queue) { seen = q.IsDone(m.ID, j.state.NowLocked()) }) {
		return false, engine.ErrQueueGone
	}
	return seen, nil
}

// progress implements consumer.Replica.Progress.
func (j *Jobs) progress(ctx context.Context, queue model.QueueID, c model.ConsumerID, t backend.Ticket) (string, error) {
	return callProgress.do(ctx, j, unackedDelivery{queue, c, t})
}

func (j *Jobs) readProgress(_ context.Context, d unackedDelivery) (encoded string, _ error) {
	unacked := false
	err := j.readValues(d.Queue, func(q *machine.Queue) func(*payload.Values) {
		encoded, unacked = q.UnackedProgress(d.Consumer, d.Ticket.Tag, d.Ticket.Slot)
		pins := d.pinsIn(q)
		return func(v *payload.Values) { encoded = v.Of(encoded, pins) }
	})
	if err != nil {
		return "", err
	}
	if !unacked {
		return "", backend.ErrStaleDelivery
	}
	return encoded, nil
}

// Watch calls done once: when the job with that ID has ended and its outcome is durable, when the queue no longer knows the ID, or with an
// error. done is called without a lock, and must not block.
func (j *Jobs) Watch(queue model.QueueID, id string, done func(backend.Tracked, error)) backend.Abandoner {
	w := &watch{jobs: j, queue: queue, id: id, done: done}
	j.state.Lock()
	if err := j.state.CloseErrLocked(); err != nil {
		j.state.Unlock()
		done(backend.Tracked{}, err)
		return w
	}
	defer j.state.Unlock()
	if j.state.IsProxy() {
		j.watchAtHostLocked(w)
		return w
	}
	q := j.state.QueueLocked(queue)
	if w.takeResultLocked(q) {
		j.reportLocked([]*watch{w})
		return w
	}
	if j.leader.logFailed() {
		w.result = backend.Tracked{}
		w.err = j.env.LostLog
		j.reportLocked([]*watch{w})
		return w
	}
	if j.watches == nil {
		j.watches = map[model.QueueID]queueWatches{}
	}
	if j.watches[queue] == nil {
		j.watches[queue] = queueWatches{}
		q.Watch(true)
	}
	all, key := j.watches[queue], model.KeyOf([]byte(id))
	if all[key] == nil {
		all[key] = map[*watch]struct{}{}
	}
	all[key][w] = struct{}{}
	return w
}

// awaitEnd is Watch as a blocking call.
func (j *Jobs) awaitEnd(ctx context.Context, m messageInQueue) (t backend.Tracked, err error) {
	done := make(chan struct{})
	w := j.Watch(m.Queue, m.ID, func(result backend.Tracked, failed error) {
		t = result
		err = failed
		close(done)
	})
	defer context.AfterFunc(ctx, func() { w.Abandon(ctx.Err()) })()
	<-done
	return t, err
}

// watchAtHostLocked is Watch for a proxy. Such a watch costs a goroutine here, and another at the host.
func (j *Jobs) watchAtHostLocked(w *watch) {
	ctx, cancel := context.WithCancelCause(context.Background())
	w.cancel = cancel
	j.state.Go(func() { // ends with the job, by Abandon, or with the log
		defer cancel(nil)
		t, err := callWatch.do(ctx, j, messageInQueue{w.queue, w.id})
		if err != nil && ctx.Err() != nil {
			err = context.Cause(ctx)
		}
		w.done(t, err)
	})
}

// moveWatchesToHostLocked is called when the replica has become a proxy.
func (j *Jobs) moveWatchesToHostLocked() {
	for _, w := range j.takeWatchesLocked() {
		j.watchAtHostLocked(w)
	}
}

// takeResultLocked reads the result of w from q, which is nil if the queue is gone. It returns false if the job has not ended.
func (w *watch) takeResultLocked(q *machine.Queue) bool {
	if q == nil {
		w.err = engine.ErrQueueGone
		return true
	}
	w.result = w.jobs.trackLocked(q, w.id)
	w.read = statusReaderLocked(q, &w.result.Status)
	return !w.result.Tracks || !w.result.Found || w.result.Final()
}

// Abandon implements backend.Abandoner.
func (w *watch) Abandon(why error) {
	j := w.jobs
	j.state.Lock()
	listed, cancel := j.unwatchLocked(w), w.cancel
	j.state.Unlock()
	if listed {
		w.done(backend.Tracked{}, why)
	} else if cancel != nil {
		cancel(why)
	}
}

// unwatchLocked removes w, and reports whether it was there.
func (j *Jobs) unwatchLocked(w *watch) bool {
	all, key := j.watches[w.queue], model.KeyOf([]byte(w.id))
	if _, listed := all[key][w]; !listed {
		return false
	}
	delete(all[key], w)
	if len(all[key]) == 0 {
		delete(all, key)
	}
	if len(all) == 0 {
		delete(j.watches, w.queue)
		if q := j.state.QueueLocked(w.queue); q != nil {
			q.Watch(false)
		}
	}
	return true
}

// appliedLocked is called after each batch of commands.
func (j *Jobs) appliedLocked() {
	if len(j.watches) > 0 {
		j.checkWatchesLocked(false)
	}
}

// checkWatchesLocked reports the watched jobs that the last commands have ended. restored says that a snapshot has replaced the machine, so
// that any job may have ended.
func (j *Jobs) checkWatchesLocked(restored bool) {
	var ended []*watch
	for id, watches := range j.watches {
		q, all := j.state.QueueLocked(id), true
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
				if w.takeResultLocked(q) {
					j.unwatchLocked(w)
					ended = append(ended, w)
				}
			}
		}
	}
	if len(ended) > 0 {
		j.reportLocked(ended)
	}
}

// reportLocked passes on the results of watches once they are durable. One fsync serves them all. The replica must not be closing.
func (j *Jobs) reportLocked(ended []*watch) {
	now := j.state.MachineLocked().Now
	j.state.Go(func() { // ends when the log answers or is closed
		var failed error
		if slices.ContainsFunc(ended, func(w *watch) bool { return w.err == nil && w.result.Final() }) {
			failed = j.fsync.Await(context.Background(), now)
		}
		for _, w := range ended {
			if w.read != nil {
				values := j.log.Values()
				w.read(values)
				w.err = cmp.Or(w.err, values.Err)
			}
			if w.err == nil && w.result.Final() && failed != nil {
				w.result = backend.Tracked{}
				w.err = failed
			}
			w.done(w.result, w.err)
		}
	})
}

// watchList is watches that have left Jobs.watches.
type watchList []*watch

// fail ends the watches with an error. The caller must not hold the lock.
func (all watchList) fail(why error) {
	for _, w := range all {
		w.done(backend.Tracked{}, why)
	}
}

// endWatches ends all watches with an error.
func (j *Jobs) endWatches(why error) {
	j.state.Lock()
	watches := j.takeWatchesLocked()
	j.state.Unlock()
	watches.fail(why)
}

// takeWatchesLocked removes all watches, and returns them.
func (j *Jobs) takeWatchesLocked() (all watchList) {
	for _, watches := range j.watches {
		for _, sameID := range watches {
			all = slices.AppendSeq(all, maps.Keys(sameID))
		}
	}
	for _, w := range all {
		j.unwatchLocked(w)
	}
	return all
}
