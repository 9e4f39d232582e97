package machine

import (
	"time"

	"github.com/boursemq/bourse/internal/btree"
	"github.com/boursemq/bourse/internal/machine/trees"
	"github.com/boursemq/bourse/internal/model"
)

// optional holds the attributes that only some messages have. They are stored apart from the entries, so that other messages need no memory
// for them. They are found by seq, and live as long as their message is in the queue. They are never changed in place, so that a snapshot
// can share the tree.
type optional struct {
	seq    uint64
	ttl    time.Duration // Message.TTL: 0 for none, or NoWait
	start  model.Instant // the end of its first or rescheduled delay, where the TTL starts; 0: it had none
	group  string        // Message.GroupID
	number uint64        // its number, if Backoff.AtTail has given it a new seq; else 0
	timed  bool          // it waits for a time of day, which start holds under the present Clock.Offset
}

// optionalOf returns the optional attributes of e, or the zero value.
func (q *Queue) optionalOf(e Entry) optional {
	if !e.HasOptional {
		return optional{}
	}
	x, _ := btree.Get(q.optionals, optional{seq: e.Seq})
	return x
}

func (q *Queue) setOptional(x optional) {
	trees.Make(&q.optionals, newOptionals)
	had, _ := btree.ReplaceOrInsert(q.optionals, x)
	q.changedOptional(&x, &had)
}

// changedOptional updates the totals and the index after x has replaced had, which is zero if the message had no attributes.
func (q *Queue) changedOptional(x, had *optional) {
	if x.group != "" {
		q.groups.Expect()
	}
	q.activity.starts = q.activity.starts || x.start != 0
	q.timed += int(bit(x.timed)) - int(bit(had.timed))
	if x.number != 0 && had.number == 0 {
		q.renumbered++
		trees.Make(&q.numbers, newNumbers)
		btree.ReplaceOrInsert(q.numbers, renumbered{x.number, x.seq})
	}
}

// dropOptional drops the optional attributes of a message that leaves the queue.
func (q *Queue) dropOptional(e Entry) {
	if e.HasOptional {
		x, _ := btree.Delete(q.optionals, optional{seq: e.Seq})
		if x.number != 0 {
			q.renumbered--
			btree.Delete(q.numbers, renumbered{number: x.number})
		}
		if x.timed {
			q.timed--
		}
	}
}
