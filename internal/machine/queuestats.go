package machine

import "time"

// This file is what the broker asks of a queue between two commands. Nothing here changes the queue.

// Stats is what a queue holds at one moment.
type Stats struct {
	Ready     int   // messages that wait for a consumer
	Unacked   int   // messages that consumers hold
	Delayed   int   // messages that wait for a time
	Dying     int   // dead messages that are not in their dead-letter queues yet
	Bytes     int64 // size of all these messages
	Consumers int   // consumers that are sent messages; those of Get do not count
	IDs       int   // message ids that Settings.Dedup remembers; some may have expired
	InboxIDs  int   // likewise, ids that the inbox remembers
}

// Stats returns what q holds now. The totals are in Count.
func (q *Queue) Stats() Stats {
	return Stats{
		Ready: q.ready.n, Unacked: q.ledger.n, Delayed: q.delayedLen(), Dying: q.dyingLen(),
		Bytes:     q.ready.bytes + q.ledger.bytes + q.delayedBytes + q.dyingBytes,
		Consumers: q.consumers(), IDs: q.ids.len(), InboxIDs: q.inbox.len(),
	}
}

// LevelStats is the state of one level of a queue with priorities.
type LevelStats struct {
	Ready  int           // messages that wait for a consumer
	Oldest time.Duration // how long the first of them has waited since it arrived; 0 if there is none
}

// Levels returns the state of each level at a time, from level 0; nil for a queue with one level.
func (q *Queue) Levels(now Instant) []LevelStats {
	if q.Def.Priorities < 2 {
		return nil
	}
	all := make([]LevelStats, q.Def.Priorities)
	for i := range q.ready.lines {
		all[i].Ready = q.ready.at(i)
		q.ready.from(i, 0, func(e Entry) bool {
			all[i].Oldest = max(0, time.Duration(now-e.Arrived))
			return false
		})
	}
	return all
}

// Paused reports whether Broker.Pause has stopped the deliveries of q.
func (q *Queue) Paused() bool { return q.throttle.paused }

// HasLoans reports whether a consumer holds messages of q.
func (q *Queue) HasLoans(id ConsumerID) bool {
	c := q.roster.find(id)
	return c != nil && c.outstanding > 0
}

// Tags returns the last tag that q gave to a consumer, and the tags of the loans that it holds, oldest first. Without such a consumer
// the result is 0 and nil.
func (q *Queue) Tags(id ConsumerID) (last uint64, held []uint64) {
	c := q.roster.find(id)
	if c == nil {
		return 0, nil
	}
	for s := c.oldest; s != noSlot; s = q.ledger.slots[s].newerOf {
		held = append(held, q.ledger.slots[s].tag)
	}
	return c.lastTag, held
}

// Lent returns the seq of the message that a consumer holds under a tag, with the slot that came with it; 0 if the loan is over.
func (q *Queue) Lent(id ConsumerID, tag uint64, slot SlotID) uint64 {
	if s := q.ledger.find(id, tag, slot); s != noSlot {
		return q.ledger.slots[s].Seq
	}
	return 0
}

// Ending returns why the queue of a machine with RoleQueue is about to be deleted, and the number of its changes that have come here.
// It is EndsNot if the queue stays, and for a machine with another role.
func (m *Machine) Ending() (id QueueID, why Ending, revision uint64) {
	if m.Role != RoleQueue {
		return 0, EndsNot, 0
	}
	q := m.Order[0]
	return q.Def.ID, q.lifetime.ending, m.Revision
}
