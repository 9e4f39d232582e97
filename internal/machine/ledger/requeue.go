package ledger

import "github.com/boursemq/bourse/internal/model"

// requeueState says which messages of a consumer are being requeued. The consumer gets no other messages meanwhile. Only in a paced machine
// does that take more than one command.
type requeueState struct {
	why  RequeueReason
	from uint64 // the lowest tag
	done int32  // how many have been requeued
}

// RequeueReason says why the messages of a consumer are requeued. The values are part of the data format.
type RequeueReason byte

const (
	RequeueNone     RequeueReason = iota
	RequeueRecalled               // the consumer stays attached
	RequeueClosed
	RequeueLost // each message counts a failure, except a suspect that was not started
)

func (b requeueState) detaches() bool { return b.why >= RequeueClosed }

func (r *ConsumerSet) setRequeue(c *Consumer, back requeueState) {
	r.count(c, -1)
	c.requeue = back
	r.count(c, 1)
	if back.why == RequeueNone {
		r.requeueing.remove(c)
	} else {
		r.requeueing.insert(c)
	}
	if back.detaches() {
		r.releaseKey(c)
	}
	r.Fix(c)
}

// Requeue returns why the messages of c are being requeued.
func (c *Consumer) Requeue() RequeueReason { return c.requeue.why }

// Requeued returns how many of them have been requeued so far.
func (c *Consumer) Requeued() int32 { return c.requeue.done }

// Detaching reports whether c is removed as soon as its messages are requeued.
func (c *Consumer) Detaching() bool { return c.requeue.detaches() }

// NoteRequeued counts one more requeued message of c.
func (c *Consumer) NoteRequeued() { c.requeue.done++ }

// BeginDetach starts to requeue all messages of c. If lost is set, each counts a failure.
func (r *ConsumerSet) BeginDetach(c *Consumer, lost bool) {
	r.endUnclaimed(c)
	c.setPrefetch(0)
	r.setRequeue(c, requeueState{why: RequeueClosed + RequeueReason(bit(lost))})
}

// BeginRecall starts to requeue the messages of c with tags from from on. If there are none, c has caught up, and gets fullPrefetch
// unless it has no prefetch at all.
func (r *ConsumerSet) BeginRecall(l *Ledger, c *Consumer, from uint64, fullPrefetch int32) (none bool) {
	none = c.newest == model.NoSlot || l.slots[c.newest].tag < from
	if none && c.prefetch > 0 {
		c.prefetch = fullPrefetch
	}
	r.setRequeue(c, requeueState{why: RequeueRecalled, from: from})
	return none
}

// FirstToRequeue returns the slot of the oldest delivery of c that has yet to be requeued, or NoSlot.
func (l *Ledger) FirstToRequeue(c *Consumer) model.SlotID {
	s := c.oldest
	if s != model.NoSlot && l.slots[s].tag < c.requeue.from {
		s = model.NoSlot
		for t := c.newest; l.slots[t].tag >= c.requeue.from; t = l.slots[t].prevOfHolder {
			s = t
		}
	}
	return s
}

// FinishRequeue completes a detach or a recall. A recall shows that the consumer was sent more than it can handle. So its prefetch is
// lowered by less, to the number of messages that it works on, plus half of those that were requeued, rounded up. It loses its window.
// from is the argument of BeginRecall. After a detach the caller must call Order.
func (r *ConsumerSet) FinishRequeue(c *Consumer) (from uint64, less int32, detached bool) {
	back := c.requeue
	if back.done > 0 {
		less = max(c.prefetch-c.outstanding-(back.done+1)/2, 0)
		c.window = 0
	}
	c.prefetch -= less
	r.setRequeue(c, requeueState{})
	if back.detaches() {
		r.detach(c)
		r.deactivate(c)
	}
	return back.from, less, back.detaches()
}
