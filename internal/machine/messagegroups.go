package machine

import (
	"math"
	"slices"
	"time"

	"github.com/boursemq/bourse/internal/btree"
	"github.com/boursemq/bourse/internal/logapi"
	"github.com/boursemq/bourse/internal/machine/groups"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/wire"
)

// groupOf returns the group of e; nil if it has none.
func (q *Queue) groupOf(e Entry) *groups.Group {
	if !e.HasOptional || !q.groups.IsUsed() {
		return nil
	}
	return q.groups.Find(q.optionalOf(e).group)
}

// popNext removes the next message to serve, in a queue that has groups. If the message has a group, it counts against the group's limit
// from now on.
func (q *Queue) popNext(e *Entry) {
	level, g := q.next(q.now)
	if g == nil {
		q.groups.ServeUngrouped(level)
		q.ready.PopOf(level, e)
		return
	}
	*e, _ = q.ready.RemoveGrouped(q.groups.First(g))
	q.groups.Serve(g, e, q.now)
}

// uncount stops counting e against the limit of its group, so that the group's next message can be delivered.
func (q *Queue) uncount(e *Entry) {
	if !e.Counted {
		return
	}
	e.Counted = false
	q.groups.Recount(q.groupOf(*e), -1)
}

// restoreCount counts a message from a snapshot against its group, if it has one. It returns false if that group does not exist.
func (q *Queue) restoreCount(e *Entry) bool {
	name := q.optionalOf(*e).group
	return name == "" || q.groups.RestoreCount(name, e)
}

// insertGrouped makes a message with a group ready.
func (q *Queue) insertGrouped(e Entry, name string) {
	q.groups.AddReady(&e, name)
	q.ready.InsertGrouped(e)
}

// firstOf returns the first ready message of g, which must have one.
func (q *Queue) firstOf(g *groups.Group) Entry {
	e, _ := q.ready.Find(q.groups.First(g))
	return e
}

// holdGroup creates a hold for the delivery in a slot, which is about to be cancelled, if it needs one. It returns the effect that tells
// the consumer.
func (q *Queue) holdGroup(s model.SlotID) (tell []Effect) {
	dv := q.ledger.At(s)
	c := dv.Holder()
	h := groups.Hold{Consumer: c.ID(), Tag: dv.Tag(), Deadline: dv.Deadline()}
	if q.rules.holdsGroupsOfCancelled() && dv.Counted && !dv.BeingRequeued() {
		h.Group = q.groupOf(dv.Entry).Name()
	} else if !q.flows.HasHandler(c.ID(), dv.Tag()) {
		return nil
	}
	q.groups.AddHold(h)
	return []Effect{{Kind: EffectHold, Queue: q.Def.ID, Consumer: c.ID(), Tag: dv.Tag()}}
}

// endHolds ends the holds of a consumer with tags from first to last. It reports whether there were any.
func (q *Queue) endHolds(id model.ConsumerID, first, last uint64) bool {
	if !q.groups.HasHolds() {
		return false
	}
	ending := q.groups.HoldsBetween(id, first, last)
	for _, h := range ending {
		q.endHold(h)
	}
	return len(ending) > 0
}

// Holds reports whether a delivery that was cancelled still has its hold.
func (m *Machine) Holds(queue model.QueueID, id model.ConsumerID, tag uint64) bool {
	q := m.Queues[queue]
	return q != nil && len(q.groups.HoldsBetween(id, tag, tag)) > 0
}

// HoldsOf returns the tags of the cancelled deliveries of a consumer that still have their holds.
func (q *Queue) HoldsOf(id model.ConsumerID) (tags []uint64) {
	for _, h := range q.groups.HoldsBetween(id, 0, lastTag) {
		tags = append(tags, h.Tag)
	}
	return tags
}

// lastTag is the upper bound of endHolds that stands for all tags.
const lastTag = math.MaxUint64

// expireHolds ends the holds whose deadline has passed.
func (q *Queue) expireHolds() {
	for n := q.stepSize(); n > 0 && q.groups.HasHolds(); n-- {
		h := q.groups.FirstHold()
		if h.Deadline > q.now {
			break
		}
		if to, ok := q.consumers.Find(h.Consumer).Postpones(h.Tag, h.Deadline); ok {
			q.groups.ExtendHold(h.Consumer, h.Tag, to)
		} else {
			q.endHold(h)
		}
		q.work++
	}
}

// endHold removes h, and tells a flow that waits for its handler.
func (q *Queue) endHold(h groups.Hold) {
	q.groups.RemoveHold(h)
	q.handlerReturned(h.Consumer, h.Tag, model.StepRunUnknown, "")
}

// holdsHaveConsumers reports whether each hold is of a delivery to an attached consumer.
func (q *Queue) holdsHaveConsumers() bool {
	for h := range q.groups.Holds {
		if c := q.consumers.Find(h.Consumer); c == nil || h.Tag == 0 || h.Tag > c.LastTag() {
			return false
		}
	}
	return true
}

// delayedGroup returns the message group in whose backlog the delayed message e counts, or "".
func (q *Queue) delayedGroup(e *Entry) string {
	if !q.groups.IsUsed() || !e.HasOptional || q.isSuspended(e) {
		return ""
	}
	return q.optionalOf(*e).group
}

// GroupsOpen returns when a rate next unblocks a message group, if messages outside paused groups are ready and none can be delivered.
// Otherwise it returns 0. It scans a bounded number of buckets, and ignores whether their groups wait, so the time may be too early.
func (q *Queue) GroupsOpen() model.Instant {
	if !q.groups.HasRates() || q.ready.Len() == q.groups.PausedReady() || q.servable() {
		return 0
	}
	return q.groups.NextOpening()
}

// ControlGroup pauses or resumes a message group of a queue, or sets its limits. The change must be valid.
type ControlGroup struct {
	Queue model.QueueID
	model.GroupChange
}

// AppendTo appends the command: queue, group, action, and for GroupSetLimits the limits.
func (c ControlGroup) AppendTo(dst []byte, at model.Instant) []byte {
	dst = model.AppendHeader(dst, model.CmdControlGroup, at)
	dst = wire.AppendUvarint(dst, uint64(c.Queue))
	dst = append(wire.AppendString(dst, c.Group), byte(c.Action))
	if c.Action == model.GroupSetLimits {
		dst = c.Limits.AppendTo(dst)
	}
	return dst
}

func decodeControlGroup(r *wire.Reader) (c ControlGroup) {
	c.Queue = model.QueueID(r.Uvarint())
	c.Group = r.String()
	c.Action = model.GroupAction(r.Byte())
	if c.Action == model.GroupSetLimits {
		c.Limits = model.DecodeGroupLimits(r)
	}
	if c.Validate() != nil {
		r.Fail()
	}
	return c
}

// controlGroup carries out a CmdControlGroup. Consumers keep their unacked messages.
func (m *Machine) controlGroup(r *wire.Reader, out []Effect) (uint64, []Effect) {
	change := decodeControlGroup(r)
	mustDecode(model.CmdControlGroup, r.Done())
	q := m.queue(change.Queue)
	if q == nil {
		return AnswerGone, out
	}
	if !q.groups.Control(change.GroupChange) {
		return AnswerTooMany, m.advance(q, out)
	}
	return AnswerOK, m.advance(q, out)
}

// hasGroupControls reports whether the snapshot needs controlsLayout.
func (m *Machine) hasGroupControls() bool { return slices.ContainsFunc(m.Order, (*Queue).hasControls) }

func (q *Queue) hasControls() bool { return q.groups.HasControls() }

func (q *Queue) viewControls() func(*sectionWriter) {
	write := q.groups.ViewControls()
	return func(w *sectionWriter) { write(w.buf, w.room) }
}

func (*Machine) decodeControls(q *Queue, r *wire.Reader, _ func(logapi.Ref)) {
	q.groups.DecodeControls(r)
}

// This code has what the statistics say about message groups that are paused or have limits. The age of a backlog leaves out paused groups,
// which wait on purpose. Otherwise one paused tenant would raise the alert for a queue that is behind, and so hide whether it is.

// ConfiguredGroups returns up to n message groups that are paused or have limits, in the order of their names, from behind after.
func (q *Queue) ConfiguredGroups(after string, n int, now model.Instant) (found []model.GroupStats) {
	for _, name := range q.groups.Configured(after, n) {
		found = append(found, q.GroupStats(name, now))
	}
	return found
}

// inPausedGroup reports whether e, in any state, belongs to a paused group.
func (q *Queue) inPausedGroup(e Entry) bool {
	return q.groups.PausedGroups() > 0 && q.groups.IsPaused(q.optionalOf(e).group)
}

// firstAtLimit returns the first message of the group that has waited longest for a limit, see groups.Set.FirstAtLimit.
func (q *Queue) firstAtLimit() (Entry, bool) {
	g := q.groups.FirstAtLimit()
	if g == nil {
		return Entry{}, false
	}
	return q.firstOf(g), true
}

// firstUnpausedAt returns the first ready message of a level. If its group is paused, it returns the message that the level serves next.
func (q *Queue) firstUnpausedAt(level int) (e Entry, found bool) {
	q.ready.From(level, 0, func(first Entry) bool {
		e = first
		found = true
		return false
	})
	if !found || !q.inPausedGroup(e) {
		return e, found
	}
	next, g := q.nextFrom(level)
	if next != level {
		return Entry{}, false
	}
	return q.firstAt(level, g), true
}

// This code has the statistics of message groups, which the broker reads between two commands. Nothing here changes the queue.

// Groups returns the number of message groups that have a backlog.
func (q *Queue) Groups() int { return q.groups.Backlogs() }

// LargestGroups returns the n message groups with the largest backlogs, in the order of model.CompareGroups. If equal groups compete for
// the last places, those that have had their size longest get them.
func (q *Queue) LargestGroups(n int, now model.Instant) []model.GroupStats {
	n = min(n, q.groups.Backlogs())
	if n <= 0 {
		return nil
	}
	largest := make([]model.GroupStats, 0, n)
	for name := range q.groups.Largest {
		largest = append(largest, q.GroupStats(name, now))
		if len(largest) == n {
			break
		}
	}
	slices.SortFunc(largest, model.CompareGroups)
	return largest
}

// GroupStats returns the statistics of one message group, which need not exist, in logarithmic time.
func (q *Queue) GroupStats(name string, now model.Instant) model.GroupStats {
	s := q.groups.Stats(name)
	if q.journals != nil {
		s.Suspended = q.journals.SuspendedIn(name)
	}
	if s.Ready > 0 {
		e := q.firstOf(q.groups.Find(name))
		s.Oldest = max(0, time.Duration(now-e.Arrived))
	}
	if s.Delayed == 0 {
		return s
	}
	if d, ok := q.oldestBackoff(name); ok {
		s.Oldest = max(s.Oldest, time.Duration(now-d.Arrived))
	}
	return s
}

// oldestBackoff returns the oldest message of a group that is in a backoff. A message with a group never gets a new seq, so the lowest seq
// has arrived first.
func (q *Queue) oldestBackoff(name string) (d delayed, found bool) {
	seq, ok := q.groups.FirstBackoff(name)
	if !ok {
		return d, false
	}
	return btree.Get(q.delayed, delayed{q.delayOf(seq), Entry{Seq: seq}})
}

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
