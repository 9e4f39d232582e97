package machine

import (
	"github.com/boursemq/bourse/internal/model"
)

// Settings.GroupMaxMessages refuses only messages that their sender still has: publishes, and the runs of schedules. It never blocks and
// never evicts, because the line of blocked publishes and the order of eviction are shared by all groups.
//
// A message that the broker has accepted is never refused: a dead letter, a replayed message, a due message of a delayed exchange, a
// released step. Those wait in the order of their source, so a refusal would hold up the messages of other groups behind them.

// limitsGroupOf reports whether GroupMaxMessages concerns a message.
func (q *Queue) limitsGroupOf(in *incoming) bool {
	return q.Def.GroupMaxMessages != 0 && len(in.Group) > 0
}

// GroupIsFull reports whether a message group has reached GroupMaxMessages.
func (q *Queue) GroupIsFull(name string) bool { return !q.groupFits(name, 1) }

// groupFits reports whether a message group has room for n more messages.
func (q *Queue) groupFits(name string, n int64) bool {
	return q.Def.GroupMaxMessages == 0 || int64(q.groups.Backlog(name))+n <= q.Def.GroupMaxMessages
}

// groupRefuses reports whether a new message finds its group full. A duplicate needs no room.
func (q *Queue) groupRefuses(in *incoming) bool {
	return q.limitsGroupOf(in) && q.GroupIsFull(string(in.Group)) && !q.isDuplicate(in)
}

// groupRefusal returns the refusal of a message whose group is full.
func (q *Queue) groupRefusal(in *incoming) Refusal {
	return Refusal{Queue: q.Def.ID, Why: RefusedGroupFull, Size: in.size, Group: string(in.Group)}
}

// continuesGroup reports whether the part p of x goes to the queue and the message group of the delivery that x acks. Such a message is
// never refused for its group: the refused job would keep the group's slot, so the group could not drain.
func (q *Queue) continuesGroup(x *model.Transaction, p *incoming) bool {
	if !x.Acks || x.Ack.Queue != q.Def.ID || !q.limitsGroupOf(p) {
		return false
	}
	slot := q.ledger.Find(x.Ack.Consumer, x.Ack.Tag, x.Ack.Slot)
	return q.optionalOf(q.ledger.At(slot).Entry).group == string(p.Group)
}

// groupDemand counts the messages that a transaction has for each message group of one queue.
type groupDemand map[string]int64

// add counts the part p, and reports whether its group has room for it after the earlier parts.
//
// A duplicate needs no room. If the transaction itself makes the queue forget that id, the group may end up above its limit, as it may
// through a retry. That is better than refusing a repeated job because of its neighbours.
func (d *groupDemand) add(q *Queue, p *incoming, republished bool) (fits bool) {
	if !q.limitsGroupOf(p) || !republished && q.isDuplicate(p) {
		return true
	}
	if *d == nil {
		*d = groupDemand{}
	}
	name := string(p.Group)
	(*d)[name]++
	return q.groupFits(name, (*d)[name])
}
