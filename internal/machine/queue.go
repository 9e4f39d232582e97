package machine

import (
	"github.com/boursemq/bourse/internal/btree"
	"github.com/boursemq/bourse/internal/machine/backlog"
	"github.com/boursemq/bourse/internal/machine/dedup"
	"github.com/boursemq/bourse/internal/machine/flowgraph"
	"github.com/boursemq/bourse/internal/machine/groups"
	"github.com/boursemq/bourse/internal/machine/health"
	"github.com/boursemq/bourse/internal/machine/ledger"
	"github.com/boursemq/bourse/internal/machine/status"
	"github.com/boursemq/bourse/internal/model"
)

// Queue is the state of one queue. Only its machine changes it, one command at a time. Its methods append to out the effects that the
// broker must carry out.
//
// Invariants, tested by check:
//  1. Each accepted message is in exactly one state: ready, unacked, delayed, dying or gone. The totals add up, in messages and in bytes.
//  2. A consumer has no more unacked messages than its prefetch or its window.
//  3. After a command, no message is ready while a consumer is below its prefetch. The exceptions are a blocked message group, a queue
//     that is paused or at a limit, a rate limit whose wait has ended since the command, steps that are left (see pacing.go), and an
//     active consumer that is about to be replaced.
//  4. now never decreases, and is not ahead of the machine.
//  5. A message has no more failures than deliveries. It has no more than its retry limit either, unless it is dying or the queue was
//     updated.
//  6. optionals has an element for exactly the messages with HasOptional.
//  7. expiring lists exactly the ready messages that expire and that either have optional attributes or were requeued.
//  8. After a command, no ready message has expired, except for those that stepLimit has left.
//  9. ids has at most Dedup.MaxIDs elements, and inbox at most Inbox.MaxIDs.
//  10. If ids last until their messages are done, each belongs to a message that is ready, unacked or delayed.
//  11. If Dedup.FindsMessages, the id of each delayed message says when that message becomes ready.
//  12. The backlog of messages that were never delivered is within the length limits. The exceptions are a dead letter that alone is too
//     large, durable jobs that have started, duplicates that have replaced smaller messages, limits that were changed, and deliveries that
//     were undone as model.Unsent.
//  13. No turn of a blocked publish has ended that was not given out.
//  14. With SingleActiveConsumer, the active consumer is subscribed and has an epoch, and no other subscribed consumer has unacked messages
//     or is eligible. There is an active consumer whenever there is a candidate. Without the setting, singleActive is the zero value.
//  15. The rate limit delays the next delivery by at most the time of one delivery. Without a rate, the bucket is the zero value.
//  16. The lifetime of a queue with Expires has begun, unless the queue has its own log and no session has been opened there.
//  17. Only a queue with its own log has a DeleteReason, and then it has no subscribed consumer.
//  18. The number of a message is neither the number nor the seq of another. A number that differs from its seq is lower, and renumbered
//     counts those.
//  19. numbers lists those messages, and backoffs lists the delayed messages that were delivered before.
//  20. Each last error belongs to a message that is in the queue and has failed.
//  21. Each hold belongs to an attached consumer, and counts against its message group if it has one.
//  22. Each extra belongs to a message that is in the queue.
//  23. Each overhead belongs to a message that is ready, delayed or unacked, and their sums are right.
//  24. Each count of crashes belongs to a message that has failed and is not dying. Only the delivery of a suspect is started.
//  25. Each range of earlierTTLs has messages, and its count of them is right.
//  26. Each element of copies belongs to a dying message.
//  27. Each record belongs to a message that is in the queue, or to a saved job. The history is within its size limit.
type Queue struct {
	Def       model.QueueDef
	now       model.Instant
	rules     Rules                    // those of its machine
	senders   *dedup.Senders           // of its machine
	deadlines *deadlineCheck           // of its machine
	sawAMQP   *amqpFlag                // likewise
	agenda    *agenda                  // likewise
	refs      *logRefs                 // likewise
	clock     *Clock                   // likewise
	siblings  map[model.QueueID]*Queue // Machine.Queues
	NextSeq   uint64                   // of the next message that arrives; the first is 1
	// Revision is the number of the last update that the metadata group has passed on to this queue.
	Revision uint64

	messageTables
	archive archive

	ready     backlog.Set
	ledger    ledger.Ledger
	consumers ledger.ConsumerSet
	throttle  throttle
	delayed   *btree.Tree[delayed]      // nil until a message waits for a time
	dying     *btree.Tree[dying]        // nil until a message dies
	copies    *btree.Tree[letterCopy]   // the targets that have stored a dying message; nil until there is one
	backoffs  *btree.Tree[backoffEntry] // an index of the delayed messages that were delivered before; nil until there is one
	expiring  *btree.Tree[expiring]     // ready messages by time of expiry, see messagettl.go; nil until needed
	groups    groups.Set
	noWaits   []expiring // messages with the TTL NoWait that the present command has made ready

	delayedBytes, dyingBytes int64
	retrying                 int                   // the delayed messages that have failed, see countRetrying
	ids                      dedup.Index           // remembered for Settings.Dedup
	inbox                    dedup.Index           // the ids that consumers have ended with Inbox.Done
	status                   *status.Index         // nil without Settings.Status, unless a disabled one is retained
	retained                 *retained             // see disabledsettings.go; nil: nothing is retained
	flows                    *flowgraph.State      // nil until the queue takes part in a flow
	flowSeals                *btree.Tree[flowSeal] // only in ParkingQueue of a cluster, see flowwaiters.go; nil until there is one
	timer                    model.Instant         // when a tick next visits this queue; 0: not set
	blocked                  blockedPublishes
	lifetime                 lifetime
	sealed                   model.RemoveOnly // the conditions of a pending deletion, see deleteif.go
	Count                    model.Counters
	redeliveries             redeliveries
	bytesIn                  uint64 // total size of the messages that have arrived
	bytesGone                uint64 // total size of the messages that are gone
	salvaging                bool   // no message dies of its TTL, its failures or a limit, see Salvager
	delays                   bool   // it is the delay queue of an exchange, see delayqueue.go
	dropped                  bool   // the queue has been deleted from its machine
	flowsListed              bool   // the queue is in the agenda of its machine; not part of the state
	troubleListed            bool   // the queue is in Machine.troubled; not part of the state
	sawUnsent                bool   // a delivery was undone, which is an exception to invariant 12; not part of the state
	memory                   trackedMemory
	eviction                 eviction
	repaired                 repairedBacklog
	renumbering              renumbering // by a Salvager; not part of the state
	earlierTTLs              ttlRanges
	share, work              int                 // the present command's budget and its use, see pace.share; not part of the state
	prepared                 preparations        // not part of the state
	activity                 pendingActivity     // not part of the state
	health                   health.Tracker      // not part of the state
	dueTimes                 dueTimes            // not part of the state
	unknownKinds             health.UnknownKinds // not part of the state
	attendance               attendance          // not part of the state
	watch                    *watch              // not part of the state; nil: nobody waits for a job
}

func newQueue(def model.QueueDef) *Queue {
	q := &Queue{
		Def: def, NextSeq: 1, ready: backlog.New(1), ledger: ledger.New(), status: status.New(def.Status), delays: def.IsDelayQueue(),
	}
	q.groups = groups.New(&q.Def.Settings)
	return q
}

// free drops all that the queue stores about e, which is leaving it, and appends its EffectFree unless its flow keeps the job.
func (q *Queue) free(e Entry, out []Effect) []Effect {
	if saved := q.forget(&e); saved {
		return out
	}
	out = append(out, Effect{})
	free := &out[len(out)-1]
	free.Kind = EffectFree
	free.Ref = e.Ref
	return out
}

// forget is free without the effect.
func (q *Queue) forget(e *Entry) (saved bool) {
	q.uncount(e)
	q.bytesGone += uint64(e.Size)
	q.forgetID(e)
	if q.status != nil {
		q.noteEnd(e)
	}
	if q.hasRepaired() {
		q.repaired.remove(q.number(*e), e.Size)
	}
	if q.hasEarlierTTLs() {
		q.earlierTTLs = q.earlierTTLs.without(q.number(*e))
	}
	saved = q.flows != nil && q.leaveFlow(e)
	q.forgetDue(e)
	if !q.unknownKinds.IsEmpty() {
		q.unknownKinds.Remove(q.number(*e))
	}
	if !q.records.IsEmpty() {
		q.refs.freeRecord(q.records.Take(q.number(*e)))
	}
	q.dropState(e)
	return saved
}

// Size returns the number of messages in the queue, whatever their state.
func (q *Queue) Size() int {
	return q.ready.Len() + q.ledger.Len() + btree.Len(q.delayed) + btree.Len(q.dying)
}

// Entry is a message as its queue holds it, in any state.
type Entry = backlog.Entry
