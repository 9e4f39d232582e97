package replica

import (
	"context"
	"log/slog"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/embedded/consumer"
	"github.com/boursemq/bourse/internal/logapi"
	"github.com/boursemq/bourse/internal/machine"
	"github.com/boursemq/bourse/internal/model"
)

// problemWatch reads the problems that queues show, and logs when one begins and ends. Its timer runs only for a few minutes after a
// command on a queue in which something has failed. Every node that stores a queue logs, so a change of the leader needs no hand-over.
type problemWatch struct {
	core
	consumers *consumer.Set
	noWorker  noWorkerWatch

	// The replica lock guards the fields below.
	watched map[model.QueueID]*watchedQueue
	stop    func() bool        // nil unless a check is scheduled or running
	jobIDs  map[jobKey]jobName // a cache, since an ID has to be read from the log
}

// watchedQueue is a queue whose problems may change, or have been logged.
type watchedQueue struct {
	changed model.Instant // when a command last concerned it
	logged  map[problemKey]model.Instant
}

type problemKey struct {
	reason   string
	consumer model.ConsumerID
}

type jobKey struct {
	queue model.QueueID
	ref   logapi.Ref
	part  uint8
}

type jobName struct{ id, kind string }

const (
	// firstProblemCheck is short, because a process in which a suspect waits may not live for a minute.
	firstProblemCheck  = time.Second
	checkProblemsEvery = time.Minute
	repeatWarningAfter = model.Instant(time.Hour)
	maxCachedJobIDs    = 4096
	// maxIdentifiedJob is the size of the largest message that is read only to learn its ID.
	maxIdentifiedJob = 1 << 20
)

// problemTexts are the messages in the log for the beginning and the end of each problem.
var problemTexts = map[string]struct{ begins, ends string }{
	model.ProblemJobsFailing:   {"most jobs of a queue fail", "the jobs of a queue have stopped failing"},
	model.ProblemWorkerFailing: {"a worker fails jobs that other workers complete", "a worker has stopped failing, or has left"},
	model.ProblemJobReturning:  {"a job keeps coming back without a failure", "no job keeps coming back any more"},
	model.ProblemCrashSuspect:  {"jobs were unacked in several crashes in a row", "no job is left from several crashes in a row"},
	model.ProblemGroupBlocked:  {"a message group waits behind a failing job", "no message group waits behind a failing job any more"},
	model.ProblemUnknownKind:   {"jobs rest until a worker starts, since none has a handler for their kind", "no job rests any more"},
	model.ProblemNoWorker:      {"jobs are due, but their queue has no worker", "jobs no longer wait for a worker"},
}

// findLocked returns the problems of q at the time now of its machine.
func (w *problemWatch) findLocked(q *machine.Queue, now model.Instant) []machine.Problem {
	all := q.Problems(now)
	for i := range all {
		all[i].Consumer = w.consumers.OwnerLocked(all[i].Consumer)
	}
	if p, ok := w.noWorker.findLocked(q, now); ok {
		all = append(all, p)
	}
	return all
}

// withJobIDs converts the result of findLocked. It may read from the log.
func (w *problemWatch) withJobIDs(queue model.QueueID, found []machine.Problem) (all []backend.QueueProblem) {
	for i := range found {
		p := backend.QueueProblem{JobProblem: found[i].JobProblem, Consumer: found[i].Consumer}
		if resting := found[i].Resting; resting != nil {
			all = append(all, w.byKind(queue, p, resting)...)
			continue
		}
		p.Job = w.nameOf(queue, &found[i].Entry).id
		all = append(all, p)
	}
	return all
}

// byKind returns a copy of p for each kind among some jobs.
func (w *problemWatch) byKind(queue model.QueueID, p backend.QueueProblem, jobs []machine.Entry) (all []backend.QueueProblem) {
	for i := range jobs {
		name := w.nameOf(queue, &jobs[i])
		at := slices.IndexFunc(all, func(p backend.QueueProblem) bool { return p.Kind == name.kind })
		if at < 0 {
			at = len(all)
			p.Job = name.id
			p.Kind = name.kind
			all = append(all, p)
		}
		all[at].Count++
	}
	return all
}

// nameOf returns the ID and the kind of a message, or the zero value if it is too large or has just left the queue.
func (w *problemWatch) nameOf(queue model.QueueID, e *machine.Entry) jobName {
	if e.Seq == 0 || e.Size > maxIdentifiedJob || !w.log.IsOpen() {
		return jobName{}
	}
	key := jobKey{queue, e.Ref, e.Part}
	w.state.Lock()
	name, known := w.jobIDs[key]
	w.state.Unlock()
	if known {
		return name
	}
	var m model.Message
	if _, err := w.log.ReadMessage(nil, e.Ref, e.Part, e.Size, &m); err != nil {
		return jobName{}
	}
	name = jobName{id: strings.Clone(m.ID), kind: strings.Clone(model.ClipNote(m.Kind()))} // they share memory with the body
	w.state.Lock()
	defer w.state.Unlock()
	if w.jobIDs == nil || len(w.jobIDs) >= maxCachedJobIDs {
		w.jobIDs = map[jobKey]jobName{}
	}
	w.jobIDs[key] = name
	return name
}

// appliedLocked follows each batch of commands.
func (w *problemWatch) appliedLocked() {
	if w.state.MachineLocked().HasTroubled() {
		w.watchTroubledLocked()
	}
}

func (w *problemWatch) watchTroubledLocked() {
	if !w.log.IsOpen() { // A replay may fail, and nothing would then stop the timers. The machine keeps its list until Replica.Opened.
		return
	}
	m := w.state.MachineLocked()
	if !w.env.Log.Enabled(context.Background(), slog.LevelWarn) {
		m.TakeTroubled(func(model.QueueID) {})
		return
	}
	now := w.env.Now()
	m.TakeTroubled(func(id model.QueueID) {
		if q := m.Queues[id]; q == nil || q.Troubled() || w.watched[id] != nil {
			w.watchLocked(id, now)
		}
		w.noWorker.followLocked(id, now)
	})
}

// watchLocked has a queue checked soon, and until its problems have settled.
func (w *problemWatch) watchLocked(id model.QueueID, now model.Instant) {
	if w.watched == nil {
		w.watched = map[model.QueueID]*watchedQueue{}
	}
	if w.watched[id] == nil {
		w.watched[id] = new(watchedQueue)
	}
	w.watched[id].changed = now
	w.scheduleLocked(firstProblemCheck)
}

func (w *problemWatch) scheduleLocked(after time.Duration) {
	if w.stop == nil && !w.state.ClosingLocked() {
		w.stop = w.env.Clock.AfterFunc(after, w.expire)
	}
}

func (w *problemWatch) stopTimerLocked() {
	w.noWorker.stopTimerLocked()
	if w.stop != nil {
		w.stop()
	}
}

// expire runs a check, and waits for it so that a test clock does too.
func (w *problemWatch) expire() {
	done := make(chan struct{})
	w.state.Lock()
	if w.state.ClosingLocked() {
		w.state.Unlock()
		return
	}
	ids := slices.Sorted(maps.Keys(w.watched))
	w.state.Go(func() { // ends by itself; Replica.Close waits for it
		defer close(done)
		w.checkAll(ids)
	})
	w.state.Unlock()
	<-done
}

// checkAll checks some queues, and schedules the next check unless the problems of all queues have settled.
func (w *problemWatch) checkAll(ids []model.QueueID) {
	now := w.env.Now()
	for _, id := range ids {
		w.check(id, now)
	}
	w.state.Lock()
	defer w.state.Unlock()
	w.stop = nil
	for id, q := range w.watched {
		switch {
		case time.Duration(now-q.changed) < machine.ProblemsSettle:
			w.scheduleLocked(checkProblemsEvery)
		case len(q.logged) == 0:
			delete(w.watched, id)
		}
	}
}

// check logs the problems of a queue that have begun or ended since the last check, and repeats old warnings.
func (w *problemWatch) check(id model.QueueID, now model.Instant) {
	var def model.QueueDef
	var begun []machine.Problem
	var ended []problemKey
	w.state.Lock()
	if q := w.state.QueueLocked(id); q != nil && !w.state.ClosingLocked() {
		def = q.Def
		begun, ended = w.watched[id].update(w.findLocked(q, now+w.state.MachineLocked().Ahead), now)
	} else {
		delete(w.watched, id)
	}
	w.state.Unlock()
	for _, p := range w.withJobIDs(id, begun) {
		if p.Consumer != 0 {
			p.Worker = w.env.On.NameWorker(def.Name, p.Consumer)
		}
		attrs := []any{"queue", def.DeclaredName(), "problem", p.Reason, "count", p.Count}
		for _, a := range [][2]string{{"kind", p.Kind}, {"worker", p.Worker}, {"id", p.Job}, {"group", p.Group}, {"err", p.Detail}} {
			if a[1] != "" {
				attrs = append(attrs, a[0], a[1])
			}
		}
		w.env.Log.Warn(problemTexts[p.Reason].begins, attrs...)
	}
	for _, key := range ended {
		attrs := []any{"queue", def.DeclaredName(), "problem", key.reason}
		if key.consumer != 0 {
			attrs = append(attrs, "consumer", key.consumer.String())
		}
		w.env.Log.Info(problemTexts[key.reason].ends, attrs...)
	}
}

// update records the current problems, and returns those that need a warning and those that are over.
func (q *watchedQueue) update(current []machine.Problem, now model.Instant) (begun []machine.Problem, ended []problemKey) {
	before := q.logged
	q.logged = make(map[problemKey]model.Instant, len(current))
	for _, p := range current {
		key := problemKey{p.Reason, p.Consumer}
		at, logged := before[key]
		delete(before, key)
		if !logged || now-at >= repeatWarningAfter {
			at = now
			begun = append(begun, p)
		}
		q.logged[key] = at
	}
	return begun, slices.Collect(maps.Keys(before))
}
