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
	lateSuccessOverhead = 256 // of each, in addition to its ID and its result
)

// lateSuccesses remembers the jobs whose handlers have returned nil after their deliveries had ended. Their queues deliver them again, and
// a handler that is always that slow would repeat its effect until the retries are used up. So the Work acks such a job when it comes back.
// A job that does not come back, because it is dead or another worker has got it, stays here until it is displaced.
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
}

func arrivalOf(j *Job) arrival {
	return arrival{queue: j.Unacked.sub.Info.Queue.ID, id: j.ID, at: j.taken[0].Arrived, size: j.taken[0].Size}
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
	if s.result == nil {
		return lateSuccessOverhead + len(s.id)
	}
	return lateSuccessOverhead + len(s.id) + len(*s.result)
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
func (l *lateSuccesses) take(j *Job) *lateSuccess {
	l.mu.Lock()
	defer l.mu.Unlock()
	e := l.jobs[arrivalOf(j)]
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
	if u.state.Load() != stateOpen || u.Check() == nil || u.removed() || u.ctx != nil && u.ctx.wantedNoAck.Load() {
		return false
	}
	s := &lateSuccess{arrival: arrivalOf(j), content: j.content, deliveries: j.taken[0].Deliveries, result: u.Result.Load()}
	s.id = strings.Clone(s.id) // it shares its memory with other deliveries
	if s.content == 0 {
		s.content = j.hashContent()
	}
	w.slots.lateSuccesses.add(s)
	return true
}

// ackIfSucceeded acks j without running it if an earlier delivery has succeeded late, and reports whether that is so.
func (w *Work) ackIfSucceeded(sub *subscription, j *Job) bool {
	s := w.slots.lateSuccesses.take(j)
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
