package pool

import (
	"container/list"
	"hash/maphash"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/boursemq/bourse/internal/model"
)

// The memory for the late successes of one call of Work. Beyond it the oldest are forgotten, and their jobs run again.
const (
	maxLateSuccessBytes = 16 << 20
	lateSuccessOverhead = 256 // of each, in addition to its ID, its part and its result
)

// lateSuccesses remembers the jobs whose handlers have returned nil after their deliveries had ended. Their queues deliver them again, and
// a handler that is always that slow would repeat its effect until the retries are used up. So the Work acks such a job when it comes back.
// A job that does not come back, because it is dead or another worker has got it, stays here until it is displaced.
//
// It also remembers the parts of a job that have succeeded too late for a commit of their own; see NoteLatePart.
type lateSuccesses struct {
	// possible says that the Work has lost a delivery. Until then, a handler that succeeds need not check its own.
	possible atomic.Bool

	mu    sync.Mutex // guards below; leaf lock
	jobs  map[arrival]*list.Element
	order list.List // of *lateSuccess, oldest first
	bytes int
}

// arrival identifies the stay of a message in a queue. A replay, or a new message with the same ID, arrives at another time.
type arrival struct {
	queue model.QueueID
	id    string
	at    model.Instant
	size  uint32
	part  string // see NoteLatePart; "": the whole job
}

func arrivalOf(j *Job, part string) arrival {
	return arrival{queue: j.Unacked.sub.Info.Queue.ID, id: j.ID, at: j.taken[0].Arrived, size: j.taken[0].Size, part: part}
}

var contentSeed = maphash.MakeSeed()

// hashContent returns a hash of what the message asks for. It leaves out the other headers, which middleware may change.
func (j *Job) hashContent() uint64 {
	return maphash.Comparable(contentSeed, [...]string{j.Kind, j.Message.RoutingKey, j.Message.GroupID, string(j.Message.Body)})
}

type lateSuccess struct {
	arrival
	content    uint64 // tells the job from one that has arrived with it under the same ID, and from its edited self
	deliveries uint32
	result     *string // may be nil
}

func (s *lateSuccess) bytes() int {
	n := lateSuccessOverhead + len(s.id) + len(s.part)
	if s.result != nil {
		n += len(*s.result)
	}
	return n
}

func (l *lateSuccesses) add(s *lateSuccess) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.jobs == nil {
		l.jobs = map[arrival]*list.Element{}
	}
	if had := l.jobs[s.arrival]; had != nil {
		l.removeLocked(had)
	}
	l.jobs[s.arrival] = l.order.PushBack(s)
	l.bytes += s.bytes()
	for l.bytes > maxLateSuccessBytes {
		l.removeLocked(l.order.Front())
	}
}

func (l *lateSuccesses) removeLocked(e *list.Element) {
	s, _ := l.order.Remove(e).(*lateSuccess) // the list holds nothing else
	delete(l.jobs, s.arrival)
	l.bytes -= s.bytes()
}

// take removes and returns the success of a message with the arrival of j, if it has one from an earlier delivery.
func (l *lateSuccesses) take(j *Job, part string) *lateSuccess {
	l.mu.Lock()
	defer l.mu.Unlock()
	e := l.jobs[arrivalOf(j, part)]
	if e == nil {
		return nil
	}
	s, _ := e.Value.(*lateSuccess) // the list holds nothing else
	if j.taken[0].Deliveries <= s.deliveries {
		return nil
	}
	l.removeLocked(e)
	return s
}

// noteIfLate remembers j, whose handler has returned nil, if its delivery has ended without a settlement. It reports whether it has.
func (w *Work) noteIfLate(j *Job) bool {
	u := j.Unacked
	if u.Check() == nil || !u.mayRememberSuccess() {
		return false
	}
	content := j.content
	if content == 0 {
		content = j.hashContent()
	}
	w.slots.lateSuccesses.add(newLateSuccess(j, "", content, u.Result.Load()))
	return true
}

func newLateSuccess(j *Job, part string, content uint64, result *string) *lateSuccess {
	s := &lateSuccess{arrival: arrivalOf(j, part), content: content, deliveries: j.taken[0].Deliveries, result: result}
	s.id = strings.Clone(s.id) // it shares its memory with other deliveries
	return s
}

// mayRememberSuccess reports whether the job may come back, and its handler has asked for no other outcome than an ack.
func (u *Unacked) mayRememberSuccess() bool {
	return u.state.Load() == stateOpen && !u.removed() && (u.ctx == nil || !u.ctx.wantedNoAck.Load())
}

// NoteLatePart remembers a part of the job that has succeeded, but whose commit has failed: a durable step, or the handler behind an inbox.
// The job then fails, so noteIfLate does not see that success. part is not "", and result may be nil. Outside a Work it does nothing.
func (u *Unacked) NoteLatePart(part string, result *string) {
	if j, ok := u.runningJob(); ok && u.mayRememberSuccess() {
		u.sub.w.slots.lateSuccesses.add(newLateSuccess(&j, part, j.hashContent(), result))
	}
}

// TakeLatePart removes and returns what an earlier delivery of the job has passed to NoteLatePart. The caller commits it in place of
// running the part.
func (u *Unacked) TakeLatePart(part string) (result *string, found bool) {
	j, ok := u.runningJob()
	if !ok || !j.Again {
		return nil, false
	}
	s := u.sub.w.slots.lateSuccesses.take(&j, part)
	if s == nil || s.content != j.hashContent() {
		return nil, false
	}
	return s.result, true
}

// runningJob returns the job of u while a Work runs its handler. A goroutine of the handler may outlive it, and the runner then reuses the
// Job, so this is a copy.
func (u *Unacked) runningJob() (j Job, running bool) {
	if h := u.ctx; h != nil {
		h.runner.with(h, func(*runNotes) {
			j = h.runner.job
			running = true
		})
	}
	return j, running
}

// ackIfSucceeded acks j without running it if an earlier delivery has succeeded late, and reports whether that is so.
func (w *Work) ackIfSucceeded(sub *subscription, j *Job) bool {
	s := w.slots.lateSuccesses.take(j, "")
	if s == nil {
		return false
	}
	j.content = j.hashContent() // The handler may have changed the last delivery, and would change this one too.
	if j.content != s.content {
		return false
	}
	w.Log.Debug("a job is acked without running, since it has succeeded before", "queue", j.Queue, "id", j.ID, "attempt", j.Attempt)
	j.Unacked.Result.Store(s.result)
	w.free(j)
	w.settle(sub, j, &result{kind: model.SettleAck}, false)
	if j.Unacked.state.Load() == stateSettled && w.Health.Follows(&j.Job) {
		w.Health.Succeeded(j.Job)
	}
	return true
}

// wantNoAck notes an attempt to settle u other than by an ack alone. If that fails, the handler's nil does not mean that the job is done.
func (u *Unacked) wantNoAck() {
	if u.ctx != nil {
		u.ctx.wantedNoAck.Store(true)
	}
}
