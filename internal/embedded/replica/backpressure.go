package replica

import (
	"container/list"
	"context"
	"errors"
	"iter"
	"slices"
	"time"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/admit"
	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/chans"
	"github.com/boursemq/bourse/internal/errtext"
	"github.com/boursemq/bourse/internal/invariant"
	"github.com/boursemq/bourse/internal/machine"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/payload"
)

// fullQueue is the FIFO of publishes that wait for room in one queue. It is guarded by Replica.mu, and removed when it is empty.
//
// No wakeup is lost: after each Apply and each change of the waiters, the replica checks whether the first waiter fits into the queue. All
// that fit are proposed together, and the next check follows when the last of them has its answer.
type fullQueue struct {
	queue   model.QueueID
	waiters list.List // of *Waiter
	flying  int       // waiters that are proposed and have no answer yet
	asking  bool      // a guest waits for its host to report room
	outside list.List // of *admit.Deferred, see Approach
}

// maxAdmitBatch is the maximum number of waiters that are proposed together.
const maxAdmitBatch = 256

// blockedPublish is the publish behind a waiter.
type blockedPublish interface {
	// Pin keeps the caller from reclaiming its message until Unpin.
	Pin()
	Unpin()
	// Abandoned reports whether the caller has reclaimed its message, which must then not be read.
	Abandoned() bool
	// WaitEnded is called once for each waiter, without a lock. If stored is false and no and err are zero, the queue is gone.
	// duplicate qualifies stored.
	WaitEnded(queue model.QueueID, stored, duplicate bool, no machine.Refusal, err error)
}

// Waiter is a publish that waits for room in one queue. It is proposed when there seems to be room, and keeps its place if there is none.
type Waiter struct {
	replica  *Replica // fixed, as is this whole block
	publish  blockedPublish
	message  *model.Message // its body and headers may be read only while publish is pinned
	made     model.MessageID
	queue    model.QueueID
	turn     uint64          // its place in the order of the waiters, from the refusal
	patience context.Context // ends the wait of a synchronous publish; nil: the caller has a Confirm

	first bool              // first of its batch; written and read within one Propose
	body  *model.Compressed // likewise; nil: the body is not compressed

	size     uint32        // of its command, as far as it is known; guarded by Replica.mu, as are the fields below
	place    *list.Element // in fullQueue.waiters; nil: not there
	proposed bool
}

// NewWaiter returns the waiter for a message that a queue has refused with machine.RefusedWaits. It does not wait yet.
func (r *Replica) NewWaiter(
	patience context.Context, p blockedPublish, m *model.Message, made model.MessageID, no machine.Refusal,
) *Waiter {
	size := uint32(len(m.Body)) // an underestimate; the first attempt returns the exact size
	return &Waiter{replica: r, publish: p, message: m, made: made, queue: no.Queue, turn: no.Turn, patience: patience, size: size}
}

// Patience implements storage.Impatient.
func (w *Waiter) Patience() context.Context { return w.replica.env.Guard.Shield(w.patience) }

// AppendTo is called while the publish is pinned.
func (w *Waiter) AppendTo(dst []byte) []byte {
	dst = machine.AppendBlockedEnqueue(dst, w.replica.env.Now(), w.turn, w.first)
	dst = model.AppendTargets(dst, []model.QueueID{w.queue})
	return model.AppendCompressed(dst, w.message, w.body, w.made, nil)
}

func (w *Waiter) Durable() bool { return true }

var errGaveUp = errtext.Errorf("%w: the caller gave up", backend.ErrQueueFull)

func (w *Waiter) Done(a engine.Answer, err error) {
	r := w.replica
	var no machine.Refusal
	if err == nil && a.Code == machine.AnswerFull {
		_, refused, bad := machine.DecodeRefused(a.Data)
		invariant.Check(bad == nil && len(refused) == 1, "a publish that waited was refused by %d queues", len(refused))
		no = refused[0]
	}
	r.mu.Lock()
	full := r.fullQueues[w.queue]
	full.flying--
	w.proposed = false
	stays := false
	if no.Why == machine.RefusedWaits {
		w.size = no.Size
		err = r.closedToWaitersLocked(w)
		stays = err == nil
	}
	if !stays {
		r.leaveLocked(full, w)
	}
	r.admitLocked(full)
	r.mu.Unlock()
	if !stays {
		w.publish.WaitEnded(w.queue, err == nil && a.Code == machine.AnswerOK, machine.IsDuplicate(a), no, err)
	}
}

// end ends the wait without an answer from the queue.
func (w *Waiter) end(why error) { w.publish.WaitEnded(w.queue, false, false, machine.Refusal{}, why) }

// Wait appends w to the waiters of its queue.
func (w *Waiter) Wait() {
	r := w.replica
	r.mu.Lock()
	err := r.closedToWaitersLocked(w)
	if err == nil {
		full := r.fullQueues[w.queue]
		if full == nil {
			full = &fullQueue{queue: w.queue}
			r.fullQueues[w.queue] = full
		}
		w.place = full.waiters.PushBack(w)
		r.admitLocked(full)
	}
	r.mu.Unlock()
	if err != nil {
		w.end(err)
	}
}

func (r *Replica) takesPublishesLocked() bool { return r.leading || r.env.Mode.AnyNode() }

// closedToWaitersLocked returns why w must not wait here, or nil.
func (r *Replica) closedToWaitersLocked(w *Waiter) error {
	switch {
	case r.closing:
		return r.session.err
	case !r.takesPublishesLocked():
		return r.env.LostLog
	case w.publish.Abandoned():
		return errGaveUp
	}
	return nil
}

// Leave removes w, whose caller no longer waits, unless w is proposed at this moment.
func (w *Waiter) Leave(why error) {
	r := w.replica
	r.mu.Lock()
	leaves := w.place != nil && !w.proposed
	if leaves {
		full := r.fullQueues[w.queue]
		r.leaveLocked(full, w)
		r.admitLocked(full) // the next one may be smaller
	}
	r.mu.Unlock()
	if leaves {
		w.end(why)
	}
}

func (r *Replica) leaveLocked(full *fullQueue, w *Waiter) {
	full.waiters.Remove(w.place)
	w.place = nil
	if full.waiters.Len() == 0 {
		r.removeLocked(full)
	}
}

// removeLocked removes a fullQueue that has no waiters, and lets its outsiders continue.
func (r *Replica) removeLocked(full *fullQueue) {
	delete(r.fullQueues, full.queue)
	for e := full.outside.Front(); e != nil; e = e.Next() {
		if o, _ := e.Value.(*admit.Deferred); r.env.Gate.RemoveDeferred(o) { // it holds nothing else
			o.Admitted <- false
		}
	}
}

// Approach keeps the number of publishes that wait at full queues within the limit for pending publishes. At the limit, a publish of n
// bytes to a full queue, or to one with waiters, blocks here before anything is proposed. It continues when a publish at any full queue is
// done, or when its own queue has room and no waiters. Publishes to other queues do not block.
//
// If near is true the publish holds a reservation in the admit.Gate, which the caller must end with Came.
func (r *Replica) Approach(ctx context.Context, queue model.QueueID, n int64) (near bool, err error) {
	r.mu.Lock()
	full := r.fullQueues[queue]
	if full == nil {
		if q := r.m.Queues[queue]; r.closing || r.IsGuest() || !r.takesPublishesLocked() || q == nil || !q.WouldBlock(n) {
			r.mu.Unlock()
			return false, nil
		}
		full = &fullQueue{queue: queue}
		r.fullQueues[queue] = full
	}
	o := &admit.Deferred{Bytes: n, Admitted: make(chan bool, 1)}
	place := full.outside.PushBack(o)
	r.env.Gate.AddDeferred(o)
	r.mu.Unlock()
	r.env.Gate.AdmitDeferred()
	near, known := chans.Await(ctx, o.Admitted)
	r.mu.Lock()
	full.outside.Remove(place)
	if r.fullQueues[queue] == full {
		r.admitLocked(full) // the next may be smaller, or this was the last
	}
	r.mu.Unlock()
	if known {
		return near, nil
	}
	if !r.env.Gate.RemoveDeferred(o) && <-o.Admitted { // admitted at the same moment
		r.env.Gate.Arrived(n)
	}
	return false, errtext.Errorf("%w: %w", backend.ErrQueueFull, ctx.Err())
}

func (r *Replica) admitAllLocked() {
	for _, full := range r.fullQueues {
		r.admitLocked(full)
	}
}

// admitLocked proposes as many waiters as there is room for, in order. If the queue is gone it proposes all of them.
func (r *Replica) admitLocked(full *fullQueue) {
	if full.flying > 0 || full.asking || r.closing || !r.takesPublishesLocked() {
		return
	}
	q := r.m.Queues[full.queue]
	if full.waiters.Len() == 0 { // it exists for the outsiders, if there are any
		if e := full.outside.Front(); e != nil && q != nil && !r.IsGuest() {
			if o, _ := e.Value.(*admit.Deferred); q.WouldBlock(o.Bytes) { // it holds nothing else
				return
			}
		}
		r.removeLocked(full)
		return
	}
	sizes := func(yield func(uint32) bool) {
		for e, n := full.waiters.Front(), 0; e != nil && n < maxAdmitBatch; e, n = e.Next(), n+1 {
			if w, _ := e.Value.(*Waiter); !yield(w.size) { // it holds nothing else
				return
			}
		}
	}
	if r.IsGuest() {
		r.askForRoomLocked(full, slices.Collect(sizes))
	} else {
		r.proposeFirstLocked(full, fitting(q, sizes))
	}
}

// fitting returns how many messages of these sizes a queue has room for, in order. If q is nil, that is all.
func fitting(q *machine.Queue, sizes iter.Seq[uint32]) (n int) {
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

// roomFor asks how many messages fit into a queue.
type roomFor struct {
	Queue model.QueueID
	Sizes []uint32
	Wait  bool // until one does
}

var askRoom = newQuestion("room", func(r *Replica, ctx context.Context, a roomFor) (n int, _ error) {
	err := r.await(ctx, func(m *machine.Machine) bool {
		n = fitting(m.Queues[a.Queue], slices.Values(a.Sizes))
		return n > 0 || !a.Wait
	})
	if err != nil {
		return 0, err
	}
	return n, nil
})

// HasRoom reports whether a queue can take another message. It is true if the queue is gone.
func (r *Replica) HasRoom(ctx context.Context, id model.QueueID) (bool, error) {
	n, err := askRoom.ask(ctx, r, roomFor{Queue: id, Sizes: []uint32{0}})
	return n > 0, err
}

// roomPatience is how long a guest waits for room before it asks again. Its first waiter may have left, and the next may be smaller.
const roomPatience = time.Second

// askForRoomLocked is admitLocked for a guest.
func (r *Replica) askForRoomLocked(full *fullQueue, sizes []uint32) {
	full.asking = true
	r.goroutines.Go(func() { // ends after roomPatience, or with the log
		ctx, cancel := context.WithCancel(context.Background())
		defer cancel()
		defer r.env.Clock.AfterFunc(roomPatience, cancel)()
		n, _ := askRoom.ask(ctx, r, roomFor{full.queue, sizes, true})
		r.mu.Lock()
		defer r.mu.Unlock()
		full.asking = false
		if r.fullQueues[full.queue] == full && !r.closing {
			r.proposeFirstLocked(full, n)
			r.admitLocked(full)
		}
	})
}

// proposeFirstLocked proposes up to n waiters.
func (r *Replica) proposeFirstLocked(full *fullQueue, n int) {
	var batch []*Waiter
	for e := full.waiters.Front(); e != nil && len(batch) < n; e = e.Next() {
		w, _ := e.Value.(*Waiter) // it holds nothing else
		w.proposed = true
		batch = append(batch, w)
	}
	if len(batch) == 0 {
		return
	}
	full.flying = len(batch)
	// The goroutine ends when it has proposed the batch, which a closed log refuses at once.
	r.goroutines.Go(func() { r.proposeTogether(batch) })
}

// proposeTogether proposes waiters in order. It pins each meanwhile, because the caller may reclaim its message at any time. This cannot
// deadlock: nothing that a log waits for pins a publish.
func (r *Replica) proposeTogether(batch []*Waiter) {
	first := true
	for _, w := range batch {
		w.publish.Pin()
		err := errGaveUp
		if !w.publish.Abandoned() {
			w.body = r.Compress(w.message.Body)
			w.first = first
			body := w.body
			err = r.Log.Propose(w)
			payload.Release(body) // not w.body: w may have been proposed again by now
			if w.patience != nil && err != nil && errors.Is(err, w.Patience().Err()) {
				err = errtext.Errorf("%w: %w", backend.ErrQueueFull, err)
			}
		}
		w.publish.Unpin()
		if err != nil {
			w.Done(engine.Answer{}, err)
			continue
		}
		first = false
	}
}

// endWaits ends all waits except those of proposed waiters, which end with their answers.
func (r *Replica) endWaits(why error) {
	r.mu.Lock()
	var ended []*Waiter
	for _, full := range r.fullQueues {
		for e := full.waiters.Front(); e != nil; {
			w, _ := e.Value.(*Waiter)
			e = e.Next()
			if !w.proposed {
				r.leaveLocked(full, w)
				ended = append(ended, w)
			}
		}
		if full.waiters.Len() == 0 {
			r.removeLocked(full)
		}
	}
	r.mu.Unlock()
	for _, w := range ended {
		w.end(why)
	}
}

// waitersLocked is the number of publishes that wait for room in a queue.
func (r *Replica) waitersLocked(queue model.QueueID) int {
	if full := r.fullQueues[queue]; full != nil {
		return full.waiters.Len() + full.outside.Len()
	}
	return 0
}
