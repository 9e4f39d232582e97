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
//  8. After a command, no message that is ready or in a backoff has expired, except for those that stepLimit has left.
//  9. ids has at most Dedup.MaxIDs elements, and inbox at most Inbox.MaxIDs.
//  10. If ids last until their messages are done, each belongs to a message that is ready, unacked or delayed.
//  11. If Dedup.FindsMessages, the id of each delayed message says when that message becomes ready.
//  12. The backlog of messages that were never delivered is within the length limits. The exceptions are a dead letter that alone is too
//     large, durable jobs that have started, duplicates that have replaced smaller messages, limits that were changed, deliveries that
//     were undone as model.Unsent, and what handlers have published to a queue with Block.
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
//  26. Each element of copies and of ranks belongs to a dying message.
//  27. Each record belongs to a message that is in the queue, or to a saved job. The history is within its size limit.
//  28. doomed lists exactly the delayed messages that were delivered before, and expire before they are due.
type Queue struct {
	// What the queue is.
	Def      model.QueueDef // its id and settings
	NextSeq  uint64         // the seq of the next message that arrives; the first is 1
	Revision uint64         // the number of the last update that the metadata group has passed on to it
	now      model.Instant  // the time of the present command
	delays   bool           // it is the delay queue of an exchange, see delayqueue.go

	// Its messages. Each is in one of ready, ledger, delayed and dying. A tree is nil until it is needed.
	ready         backlog.Set               // those that wait for a consumer
	ledger        ledger.Ledger             // those that consumers have not acked yet
	delayed       *btree.Tree[delayed]      // those that wait for a time, as in a backoff
	dying         *btree.Tree[dying]        // dead letters that have yet to reach their queues
	messageTables                           // what only some messages have
	backoffs      *btree.Tree[backoffEntry] // an index by seq of the delayed messages that were delivered before
	expiring      *btree.Tree[expiring]     // an index of ready messages by time of expiry, see messagettl.go
	doomed        *btree.Tree[expiring]     // the same for the messages whose TTL ends before their backoff does
	noWaits       []expiring                // those with the TTL NoWait that the present command has made ready
	earlierTTLs   ttlRanges                 // the TTLs that messages keep from before an update
	copies        *btree.Tree[letterCopy]   // the targets that have stored a dying message
	ranks         *btree.Tree[deathRank]    // see deathorder.go

	// Its other parts. messageTables has those that go by message: journals, last errors, records and crashes.
	consumers ledger.ConsumerSet    // who is served next
	groups    groups.Set            // the message groups
	ids       dedup.Index           // the ids that Settings.Dedup remembers
	inbox     dedup.Index           // the ids that consumers have ended with Inbox.Done
	status    *status.Index         // jobs by id; nil without Settings.Status, unless a disabled one is retained
	retained  *retained             // the disabled settings whose data is kept; nil: none
	archive   archive               // what stays in the log of jobs that have left
	flows     *flowgraph.State      // its steps; nil until the queue takes part in a flow
	flowSeals *btree.Tree[flowSeal] // the queues that take no new steps; only in ParkingQueue of a cluster

	// Its limits and its end.
	throttle  throttle         // the pause and the rate limit
	blocked   blockedPublishes // the turns of publishes that wait for room
	eviction  eviction         // the eviction that is left for ticks
	repaired  repairedBacklog  // the backlog that a repair has left, which is not evicted
	lifetime  lifetime         // when it was last used
	sealed    model.RemoveOnly // the conditions of a pending deletion, see deleteif.go
	salvaging bool             // a repair is going on, so no message dies of its TTL, its failures or a limit
	dropped   bool             // it has been deleted from its machine

	// Its totals.
	Count                    model.Counters // what has become of its messages
	redeliveries             redeliveries   // the deliveries that were not the first of their message
	bytesIn                  uint64         // the size of the messages that have arrived
	bytesGone                uint64         // the size of those that are gone
	delayedBytes, dyingBytes int64          // the sizes of delayed and dying
	retrying                 int            // the delayed messages that have failed

	// What its machine shares with it.
	rules     Rules                    // the version of the behaviour
	senders   *dedup.Senders           // the stamps of publishes that may be sent again
	deadlines *deadlineCheck           // the CmdDeadlines that is being applied
	sawAMQP   *amqpFlag                // whether a message has had AMQP properties
	agenda    *agenda                  // the queues whose flows have work
	refs      *logRefs                 // the references to the log that the present command takes and frees
	clock     *Clock                   // the offset of the wall clock
	siblings  map[model.QueueID]*Queue // Machine.Queues

	// The rest is not part of the state: it is in no snapshot.
	timer         model.Instant       // when a tick next visits the queue; 0: not set
	share, work   int                 // the present command's budget and its use, see pace.share
	prepared      preparations        // the work done ahead of long commands
	memory        trackedMemory       // its last measured memory
	renumbering   renumbering         // the seqs that a Salvager has skipped
	health        health.Tracker      // its recent failures
	unknownKinds  health.UnknownKinds // the jobs for which a worker had no handler
	resting       restingJobs         // those of them that wait for a new consumer
	attendance    attendance          // since when nobody has taken its messages
	dueTimes      dueTimes            // when recent backoffs have ended
	activity      pendingActivity     // what monitoring has yet to collect
	watch         *watch              // the jobs that have ended; nil: nobody waits for one
	flowsListed   bool                // it is in agenda
	troubleListed bool                // it is in Machine.troubled
	sawUnsent     bool                // a delivery was undone, which is an exception to invariant 12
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
