package replica

import (
	"container/list"
	"context"
	"errors"
	"iter"
	"slices"
	"time"

	"github.com/boursemq/bourse/internal/admit"
	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/chans"
	"github.com/boursemq/bourse/internal/errtext"
	"github.com/boursemq/bourse/internal/invariant"
	"github.com/boursemq/bourse/internal/logapi"
	"github.com/boursemq/bourse/internal/machine"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/payload"
)

// Backpressure holds the publishes that wait for room in full queues, and proposes them again in order when there is room.
//
// No wakeup is lost: after each batch of commands, and after each change of the waiters, it checks whether the first waiter fits into its
// queue. All waiters that fit are proposed together. The next check follows when the last of them has its answer.
//
// A waiter that may exceed the limits goes with the next batch, wherever it stands.
type Backpressure struct {
	core
	leader *Leadership

	full map[model.QueueID]*fullQueue // guarded by the replica lock, as are its values
}

// fullQueue has the publishes that wait for room in one queue. It is removed when there are none.
type fullQueue struct {
	queue     model.QueueID
	waiters   list.List // of *Waiter, oldest first
	exceeding list.List // of *Waiter: those of waiters that need no room
	inFlight  int       // waiters that are proposed and have no answer yet
	asking    bool      // a proxy waits for its host to report room
	reported  int       // the waiters for which the host has reported room, until they are proposed
	deferred  list.List // of *admit.Deferred, see Reserve
}

// maxAdmitBatch is the maximum number of waiters that are proposed together.
const maxAdmitBatch = 256

// BlockedPublish is the publish for which a Waiter waits.
type BlockedPublish interface {
	// Pin keeps the caller of the publish from reusing the memory of its message until Unpin.
	Pin()
	Unpin()
	// Abandoned reports whether the caller has given up. The body and the headers of its message must then not be read.
	Abandoned() bool
	// WaitEnded is called once for each waiter, without a lock. duplicate says that the queue already knew a message that counts as stored.
	// If stored is false, and refusal and err are zero, the queue is gone.
	WaitEnded(queue model.QueueID, stored, duplicate bool, refusal machine.Refusal, err error)
}

// Waiter is a publish that waits for room in one queue. It is proposed when there seems to be room, and keeps its place if there is none.
// It implements logapi.Proposal.
type Waiter struct {
	// These are fixed.
	owner       *Backpressure
	publish     BlockedPublish
	message     *model.Message // its body and headers may be read only while publish is pinned
	generatedID model.MessageID
	queue       model.QueueID
	turn        uint64          // its position among the waiters of the queue, from the refusal
	ctx         context.Context // that of a synchronous publish; nil if the caller has a Confirm

	// These are written and read within one call of Propose.
	first bool              // it is the first of its batch
	body  *model.Compressed // nil if the body is not compressed

	// The replica lock guards these. They do not change while it is proposed.
	exceeds          bool          // it needs no room
	overtakes        bool          // an earlier waiter is not in its batch
	exceedingElement *list.Element // in fullQueue.exceeding; nil if it is not there
	size             uint32        // of its command, as far as that is known
	element          *list.Element // in fullQueue.waiters; nil if it is not there
	proposed         bool
}

// NewWaiter returns the waiter for a message that a queue has refused with machine.RefusedWaits. The caller must then call Wait.
// exceeds says that the message needs no room.
func (b *Backpressure) NewWaiter(
	ctx context.Context, p BlockedPublish, m *model.Message, generatedID model.MessageID, refusal machine.Refusal, exceeds bool,
) *Waiter {
	size := uint32(len(m.Body)) // an underestimate; the answer to the first attempt has the exact size
	return &Waiter{
		owner: b, publish: p, message: m, generatedID: generatedID, queue: refusal.Queue, turn: refusal.Turn, ctx: ctx, size: size,
		exceeds: exceeds,
	}
}

// Patience implements storage.Impatient.
func (w *Waiter) Patience() context.Context { return w.owner.env.Guard.Shield(w.ctx) }

// AppendTo implements logapi.Proposal. It is called while the publish is pinned.
func (w *Waiter) AppendTo(dst []byte) []byte {
	switch now := w.owner.env.Now(); {
	case w.overtakes:
		dst = machine.AppendExceedingEnqueue(dst, now, machine.NoTurn, false)
	case w.exceeds:
		dst = machine.AppendExceedingEnqueue(dst, now, w.turn, w.first)
	default:
		dst = machine.AppendBlockedEnqueue(dst, now, w.turn, w.first)
	}
	dst = model.AppendTargets(dst, []model.QueueID{w.queue})
	return model.AppendCompressed(dst, w.message, w.body, w.generatedID, nil)
}

// Durable implements logapi.Proposal.
func (w *Waiter) Durable() bool { return true }

// Early implements localengine.Early.
func (w *Waiter) Early() bool { return true }

var errGaveUp = errtext.Errorf("%w: the caller gave up", backend.ErrQueueFull)

// Done implements logapi.Proposal. If the queue is still full, w goes on waiting.
func (w *Waiter) Done(a logapi.Answer, err error) {
	b := w.owner
	var refusal machine.Refusal
	if err == nil && a.Code == machine.AnswerFull {
		_, refused, bad := machine.DecodeRefused(a.Data)
		invariant.Check(bad == nil && len(refused) == 1, "a publish that waited was refused by %d queues", len(refused))
		refusal = refused[0]
	}
	b.state.Lock()
	full := b.full[w.queue]
	full.inFlight--
	w.proposed = false
	stays := false
	if refusal.Why == machine.RefusedWaits {
		w.size = refusal.Size
		full.stopExceeding(w) // the queue is sealed or was updated, and a retry at once would spin
		err = b.checkWaitLocked(w)
		stays = err == nil
	}
	if !stays {
		b.removeWaiterLocked(full, w)
	}
	b.admitLocked(full)
	b.state.Unlock()
	if !stays {
		stored := err == nil && a.Code == machine.AnswerOK
		w.publish.WaitEnded(w.queue, stored, stored && model.DecodeAcceptance(a.Data).Duplicate, refusal, err)
	}
}

// end ends the wait without an answer from the queue.
func (w *Waiter) end(why error) { w.publish.WaitEnded(w.queue, false, false, machine.Refusal{}, why) }

// Wait appends w to the waiters of its queue. It does not block.
func (w *Waiter) Wait() {
	b := w.owner
	b.state.Lock()
	err := b.checkWaitLocked(w)
	if err == nil {
		full := b.full[w.queue]
		if full == nil {
			full = &fullQueue{queue: w.queue}
			b.full[w.queue] = full
		}
		w.element = full.waiters.PushBack(w)
		if w.exceeds {
			w.exceedingElement = full.exceeding.PushBack(w)
		}
		b.admitLocked(full)
	}
	b.state.Unlock()
	if err != nil {
		w.end(err)
	}
}

// Leave removes w, whose caller no longer waits. It does nothing if w is proposed at this moment, since the answer then ends the wait.
func (w *Waiter) Leave(why error) {
	b := w.owner
	b.state.Lock()
	leaves := w.element != nil && !w.proposed
	if leaves {
		full := b.full[w.queue]
		b.removeWaiterLocked(full, w)
		b.admitLocked(full) // the next waiter may be smaller
	}
	b.state.Unlock()
	if leaves {
		w.end(why)
	}
}

func (b *Backpressure) takesPublishesLocked() bool {
	return b.leader.LeadingLocked() || b.env.Mode.AnyNode()
}

// checkWaitLocked returns why w must not wait on this node, or nil.
func (b *Backpressure) checkWaitLocked(w *Waiter) error {
	switch {
	case b.state.ClosingLocked():
		return b.state.CloseErrLocked()
	case !b.takesPublishesLocked():
		return b.env.LostLog
	case w.publish.Abandoned():
		return errGaveUp
	}
	return nil
}

func (b *Backpressure) removeWaiterLocked(full *fullQueue, w *Waiter) {
	full.waiters.Remove(w.element)
	w.element = nil
	full.stopExceeding(w)
	if full.waiters.Len() == 0 {
		b.removeQueueLocked(full)
	}
}

// stopExceeding makes w an ordinary waiter.
func (full *fullQueue) stopExceeding(w *Waiter) {
	if w.exceeds {
		full.exceeding.Remove(w.exceedingElement)
		w.exceedingElement = nil
		w.exceeds = false
		w.overtakes = false
	}
}

// removeQueueLocked removes a fullQueue that has no waiters, and lets its deferred publishes continue.
func (b *Backpressure) removeQueueLocked(full *fullQueue) {
	delete(b.full, full.queue)
	for e := full.deferred.Front(); e != nil; e = e.Next() {
		d, _ := e.Value.(*admit.Deferred) // the list holds nothing else
		if b.env.Gate.RemoveDeferred(d) {
			d.Admitted <- false
		}
	}
}

// Reserve is called before a publish of n bytes is proposed, if the publishes that wait at full queues have reached their limit. If the
// queue is full or has waiters, the publish is deferred: Reserve blocks until a publish at any full queue is done, or until this queue has
// room and no waiters. For any other queue it returns at once, and also if the message group is full, which will refuse the publish.
//
// If reserved is true, the publish holds a reservation in the admit.Gate, which the caller must end with Gate.EndReservation.
func (b *Backpressure) Reserve(ctx context.Context, queue model.QueueID, group string, n int64) (reserved bool, err error) {
	b.state.Lock()
	q := b.state.QueueLocked(queue)
	if q != nil && q.GroupIsFull(group) {
		b.state.Unlock()
		return false, nil
	}
	full := b.full[queue]
	if full == nil {
		if b.state.ClosingLocked() || b.state.IsProxy() || !b.takesPublishesLocked() || q == nil || !q.WouldBlock(n) {
			b.state.Unlock()
			return false, nil
		}
		full = &fullQueue{queue: queue}
		b.full[queue] = full
	}
	d := &admit.Deferred{Bytes: n, Admitted: make(chan bool, 1)}
	element := full.deferred.PushBack(d)
	b.env.Gate.AddDeferred(d)
	b.state.Unlock()
	b.env.Gate.AdmitDeferred()
	reserved, known := chans.Await(ctx, d.Admitted)
	b.state.Lock()
	full.deferred.Remove(element)
	if b.full[queue] == full {
		b.admitLocked(full) // the next publish may be smaller, or this was the last one
	}
	b.state.Unlock()
	if known {
		return reserved, nil
	}
	if !b.env.Gate.RemoveDeferred(d) && <-d.Admitted { // it was admitted just as ctx ended
		b.env.Gate.EndReservation(n)
	}
	return false, errtext.Errorf("%w: %w", backend.ErrQueueFull, ctx.Err())
}

func (b *Backpressure) admitAllLocked() {
	if len(b.full) == 0 {
		return
	}
	for _, full := range b.full {
		b.admitLocked(full)
	}
}

// admitLocked proposes as many waiters as there is room for, in order. If the queue is gone it proposes all of them.
func (b *Backpressure) admitLocked(full *fullQueue) {
	if full.inFlight > 0 || b.state.ClosingLocked() || !b.takesPublishesLocked() {
		return
	}
	q := b.state.QueueLocked(full.queue)
	if full.waiters.Len() == 0 { // full stays only while its first deferred publish does not fit
		if e := full.deferred.Front(); e != nil && q != nil && !b.state.IsProxy() {
			d, _ := e.Value.(*admit.Deferred) // the list holds nothing else
			if q.WouldBlock(d.Bytes) {
				return
			}
		}
		b.removeQueueLocked(full)
		return
	}
	sizes := func(yield func(uint32) bool) {
		for e, n := full.waiters.Front(), 0; e != nil && n < maxAdmitBatch; e, n = e.Next(), n+1 {
			w, _ := e.Value.(*Waiter) // the list holds nothing else
			if !yield(w.size) {
				return
			}
		}
	}
	fitting := full.reported
	full.reported = 0
	if !b.state.IsProxy() {
		fitting = countFitting(q, sizes)
	} else if fitting == 0 && !full.asking && full.waiters.Len() > full.exceeding.Len() {
		b.askHostForRoomLocked(full, slices.Collect(sizes))
	}
	b.proposeLocked(full, full.nextBatch(fitting))
}

// countFitting returns how many messages of these sizes a queue has room for, in order. If q is nil, it counts all of them.
func countFitting(q *machine.Queue, sizes iter.Seq[uint32]) (n int) {
	bytes := int64(0)
	for size := range sizes {
		bytes += int64(size)
		if q != nil && !q.HasRoom(int64(n+1), bytes) {
			break
		}
		n++
	}
	return n
}

// roomRequest asks how many messages fit into a queue.
type roomRequest struct {
	Queue model.QueueID
	Sizes []uint32
	Wait  bool // wait until at least one fits
}

func backpressureOf(r *Replica) *Backpressure { return &r.Backpressure }

var callRoom = newHostCall("room", backpressureOf, (*Backpressure).room)

func (b *Backpressure) room(ctx context.Context, req roomRequest) (n int, _ error) {
	err := b.state.Await(ctx, func(m *machine.Machine) bool {
		n = countFitting(m.Queues[req.Queue], slices.Values(req.Sizes))
		return n > 0 || !req.Wait
	})
	if err != nil {
		return 0, err
	}
	return n, nil
}

// HasRoom reports whether a queue can take another message. It is true if the queue is gone.
func (b *Backpressure) HasRoom(ctx context.Context, id model.QueueID) (bool, error) {
	n, err := callRoom.do(ctx, b, roomRequest{Queue: id, Sizes: []uint32{0}})
	return n > 0, err
}

// roomTimeout is how long a proxy waits for room before it asks again. Its first waiter may have left, and the next may be smaller.
const roomTimeout = time.Second

// askHostForRoomLocked is countFitting for a proxy. It calls admitLocked when it has the answer.
func (b *Backpressure) askHostForRoomLocked(full *fullQueue, sizes []uint32) {
	full.asking = true
	b.state.Go(func() { // ends after roomTimeout, or with the log
		ctx, cancel := context.WithCancel(context.Background())
		defer cancel()
		defer b.env.Clock.AfterFunc(roomTimeout, cancel)()
		n, _ := callRoom.do(ctx, b, roomRequest{full.queue, sizes, true})
		b.state.Lock()
		defer b.state.Unlock()
		full.asking = false
		full.reported = n
		if b.full[full.queue] == full {
			b.admitLocked(full)
		}
	})
}

// nextBatch returns the first waiters, of which so many fit, and those that need no room. It marks them as proposed.
func (full *fullQueue) nextBatch(fitting int) (batch []*Waiter) {
	add := func(w *Waiter, overtakes bool) {
		w.proposed = true
		w.overtakes = overtakes
		batch = append(batch, w)
	}
	for e := full.waiters.Front(); e != nil && len(batch) < maxAdmitBatch; e = e.Next() {
		w, _ := e.Value.(*Waiter) // the list holds nothing else
		if len(batch) >= fitting && !w.exceeds {
			break
		}
		add(w, false)
	}
	for e := full.exceeding.Front(); e != nil && len(batch) < maxAdmitBatch; e = e.Next() {
		w, _ := e.Value.(*Waiter) // the list holds nothing else
		if !w.proposed {
			add(w, true)
		}
	}
	return batch
}

// proposeLocked proposes a batch, on a new goroutine.
func (b *Backpressure) proposeLocked(full *fullQueue, batch []*Waiter) {
	if len(batch) == 0 {
		return
	}
	full.inFlight = len(batch)
	// The goroutine ends when it has proposed the batch, which a closed log refuses at once.
	b.state.Go(func() { b.proposeBatch(batch) })
}

// proposeBatch proposes waiters in order. It pins each meanwhile, because its caller may give up and reuse the message at any time. This
// cannot deadlock: nothing that a log waits for pins a publish.
func (b *Backpressure) proposeBatch(batch []*Waiter) {
	first := true
	for _, w := range batch {
		w.publish.Pin()
		err := errGaveUp
		if !w.publish.Abandoned() {
			w.body = b.log.Compress(w.message.Body)
			w.first = first
			body := w.body
			err = b.log.Engine().Propose(w)
			payload.Release(body) // not w.body, since w may have been proposed again by now
			if w.ctx != nil && err != nil && errors.Is(err, w.Patience().Err()) {
				err = errtext.Errorf("%w: %w", backend.ErrQueueFull, err)
			}
		}
		w.publish.Unpin()
		if err != nil {
			w.Done(logapi.Answer{}, err)
			continue
		}
		first = false
	}
}

// endWaits ends all waits, except those of proposed waiters, which end with their answers.
func (b *Backpressure) endWaits(why error) {
	b.state.Lock()
	var ended []*Waiter
	for _, full := range b.full {
		for e := full.waiters.Front(); e != nil; {
			w, _ := e.Value.(*Waiter) // the list holds nothing else
			e = e.Next()
			if !w.proposed {
				b.removeWaiterLocked(full, w)
				ended = append(ended, w)
			}
		}
		if full.waiters.Len() == 0 {
			b.removeQueueLocked(full)
		}
	}
	b.state.Unlock()
	for _, w := range ended {
		w.end(why)
	}
}

// blockedLocked returns the number of publishes that wait for room in a queue.
func (b *Backpressure) blockedLocked(queue model.QueueID) int {
	if full := b.full[queue]; full != nil {
		return full.waiters.Len() + full.deferred.Len()
	}
	return 0
}
