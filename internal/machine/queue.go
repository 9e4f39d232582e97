package machine

import (
	"github.com/boursemq/bourse/internal/btree"
	"github.com/boursemq/bourse/internal/machine/backlog"
	"github.com/boursemq/bourse/internal/machine/flowgraph"
	"github.com/boursemq/bourse/internal/model"
)

// Queue is the state of one queue. Only the machine changes it, for each command in the order of the log. What the broker must do is
// appended to out as effects.
//
// Invariants, tested by check:
//  1. Each message that was accepted is in exactly one state: ready, unacked, delayed, dying or gone. The numbers add up, in messages and
//     in bytes.
//  2. A consumer has at most its prefetch unacked.
//  3. After a command, no message is ready while a consumer has room and may be served, unless its message group is held, the queue is
//     paused or at a limit, the wait for the rate limit has ended since the command, or steps are left, see pacing.go.
//  4. now never decreases, and is not ahead of the machine.
//  5. The failures of a message are at most its deliveries, and at most the retry limit unless it is dying or the queue was updated.
//  6. optionals holds exactly the optional attributes of the messages that say they have some.
//  7. expiring lists exactly those of the ready messages that expire and have optional attributes or came back.
//  8. After a command, no message is ready that should have expired, except for what stepLimit left.
//  9. There are at most Dedup.MaxIDs ids, and Inbox.MaxIDs in the inbox.
//  10. If ids last until their messages are done, each belongs to a message that is ready, unacked or delayed.
//  11. If duplicates change what waits, the id of each delayed message says when that is ready.
//  12. What waits and was never delivered is within the limits, except for a dead letter that is too large even alone, for duplicates
//     that took the place of smaller messages, and for limits that were changed.
//  13. Turns are over only if they were given.
//  14. With a single active consumer, no other that counts has unacked messages or may be served; it counts itself, and has an
//     epoch. No consumer is active only if none could be. Without the setting, singleActive is the zero value.
//  15. The rate holds messages back for at most the time of one delivery. Without a rate the bucket is the zero value.
//  16. A queue has a lifetime if it expires, except for one with a log of its own before its first session.
//  17. Only a queue with a log of its own is ending, and then no consumer that counts is left.
//  18. No message has the number or the seq of another as its number. A number that is not the seq is lower; tailed counts those.
//  19. numbers lists these messages, and pausing the delayed ones that were delivered before.
//  20. Each last error belongs to a message that is in the queue and has failed.
//  21. Each hold belongs to a consumer that is attached, and counts in its message group.
//  22. Each extra belongs to a message that is in the queue.
type Queue struct {
	Def     model.QueueDef
	now     model.Instant
	rules   Rules     // those of its machine
	senders *senders  // of its machine
	sawAMQP *amqpFlag // likewise
	agenda  *agenda   // likewise
	NextSeq uint64    // of the next message that arrives; the first is 1
	// Revision is the number of the last change that has come here from the metadata group.
	Revision uint64

	ready      backlog.Set
	ledger     ledger
	consumers  consumerSet
	throttle   throttle
	delayed    *btree.Tree[delayed]      // nil until a message waits for a time
	dying      *btree.Tree[dying]        // nil until a message dies
	optionals  *btree.Tree[optional]     // nil until a message has one
	renumbered int                       // of optionals, how many have first set
	backoffs   *btree.Tree[backoffEntry] // of delayed, those that were delivered before; nil until there is one
	numbers    *btree.Tree[renumbered]   // of optionals, those that have first set; nil until there is one
	timed      int                       // of optionals, how many have timed set
	expiring   *btree.Tree[expiring]     // of the ready messages; nil until one must be listed
	groups     *groups                   // nil until a message has a GroupID
	holds      *holds                    // nil while there is none
	noWaits    []expiring                // messages that came with this command and must not wait; empty between commands

	delayedBytes, dyingBytes int64
	ids                      idIndex                // remembered for Settings.Dedup
	inbox                    idIndex                // of messages that consumers have ended with Inbox.Done
	status                   *statuses              // nil without Settings.Status, unless that is retained
	retained                 *retained              // nil: no setting is
	lastErrors               *btree.Tree[lastError] // nil until a message has one
	flows                    *flowgraph.State       // nil until it has to do with a flow
	extras                   *btree.Tree[extra]     // nil until a message has one
	buckets                  *groupBuckets          // of Settings.GroupRate; nil while there is none
	timer                    model.Instant          // when the machine looks at this queue; 0: not set
	blocked                  blockedPublishes
	singleActive             singleActive
	lifetime                 lifetime
	sealed                   model.RemoveOnly // the conditions that it keeps meeting, see deleteif.go
	Count                    model.Counters
	bytesIn                  uint64 // total size of the messages that have arrived
	bytesGone                uint64 // total size of the messages that are gone
	salvaging                bool   // no message dies of time, failures or limits, see Salvager
	dropped                  bool   // its machine does not have it any more
	flowsListed              bool   // the queue is in the agenda of its machine; not part of the state
	memory                   trackedMemory
	eviction                 eviction
	share, work              int             // of the present command, see pace.share; no part of the state
	prepared                 preparations    // no part of the state
	activity                 pendingActivity // likewise
	watch                    *watch          // likewise; nil: nobody waits for a job
}

func newQueue(def model.QueueDef) *Queue {
	return &Queue{Def: def, NextSeq: 1, ready: backlog.New(1), ledger: newLedger(), status: newStatuses(def.Status)}
}

// free orders that e is freed, since this queue does not refer to it any more.
func (q *Queue) free(e Entry, out []Effect) []Effect {
	q.uncount(&e)
	q.bytesGone += uint64(e.Size)
	q.forgetID(&e)
	if q.status != nil {
		q.noteEnd(&e)
		q.status.remove(q.number(e))
	}
	if q.extras != nil {
		btree.Delete(q.extras, extra{number: q.number(e)})
	}
	if q.flows != nil {
		q.endStep(&e, flowgraph.EventCancelled, "") // unless an ack or a death has ended it
	}
	q.forgetError(&e)
	q.dropOptional(e)
	out = append(out, Effect{})
	free := &out[len(out)-1]
	free.Kind = EffectFree
	free.Ref = e.Ref
	return out
}

// Size returns the number of messages in the queue, whatever their state.
func (q *Queue) Size() int {
	return q.ready.Len() + q.ledger.n + btree.Len(q.delayed) + btree.Len(q.dying)
}

// Entry is a message as its queue holds it, in any state.
type Entry = backlog.Entry
