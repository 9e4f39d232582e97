package machine

import (
	"cmp"
	"math"

	"github.com/boursemq/bourse/internal/btree"
	"github.com/boursemq/bourse/internal/wire"
)

// State says where in its queue a message is.
type State uint8

const (
	StateReady   State = iota + 1 // waits for a consumer
	StateDelayed                  // waits for a time
	StateUnacked                  // a consumer holds it
	StateDying                    // is dead, and not in its dead-letter queues yet
)

func (s State) String() string {
	if s < StateReady || s > StateDying {
		return "unknown"
	}
	return [...]string{StateReady: "ready", StateDelayed: "delayed", StateUnacked: "unacked", StateDying: "dying"}[s]
}

// Position says where in its queue a message was seen. As long as the message is there, it is found without a search.
type Position struct {
	Seq   uint64
	first uint64  // its number, if that is not Seq; else 0
	at    Instant // delayed: until when
	slot  SlotID  // unacked
	State State   // 0: not known
	level uint8   // ready
}

// Number returns the number of the message that was seen at p. The number names a message to the outside: it stays the same when
// Backoff.AtTail gives the message another seq.
func (p Position) Number() uint64 { return cmp.Or(p.first, p.Seq) }

// Locate finds the message that was seen at p: there, or wherever it is now. If it has moved, that costs a walk over all that is unacked.
func (q *Queue) Locate(p Position) (Position, Entry, bool) {
	number := p.Number()
	if e, ok := q.entryAt(p); ok && q.number(e) == number {
		return p, e, true
	}
	p, e, ok := q.search(q.seqOf(number))
	if !ok || q.number(e) != number {
		return Position{}, Entry{}, false
	}
	if p.Seq != number {
		p.first = number
	}
	return p, e, true
}

// search finds a message by its seq alone.
func (q *Queue) search(seq uint64) (Position, Entry, bool) {
	p, e, ok := q.searchUnlent(seq)
	for s := 0; s < len(q.ledger.slots) && !ok; s++ {
		if ln := q.ledger.slots[s]; ln != nil && ln.Seq == seq {
			return Position{Seq: seq, State: StateUnacked, slot: SlotID(s)}, ln.Entry, true
		}
	}
	return p, e, ok
}

// searchUnlent is search without the unacked messages, which have no index.
func (q *Queue) searchUnlent(seq uint64) (Position, Entry, bool) {
	for l := q.ready.occupiedFrom(len(q.ready.lines) - 1); l >= 0; l = q.ready.occupiedFrom(l - 1) {
		if e, ok := q.ready.find(uint8(l), seq); ok {
			return Position{Seq: seq, State: StateReady, level: uint8(l)}, e, true
		}
	}
	if e, ok := q.entryAt(Position{Seq: seq, State: StateDying}); ok {
		return Position{Seq: seq, State: StateDying}, e, true
	}
	p := Position{Seq: seq, State: StateDelayed, at: q.delayOf(seq)}
	if e, ok := q.entryAt(p); ok {
		return p, e, true
	}
	return p, Entry{}, false
}

// entryAt returns the message that is at p, if it still is.
func (q *Queue) entryAt(p Position) (e Entry, ok bool) {
	switch p.State {
	case StateReady:
		if int(p.level) < len(q.ready.lines) {
			return q.ready.find(p.level, p.Seq)
		}
	case StateDelayed:
		d, ok := btree.Get(q.delayed, delayed{p.at, Entry{Seq: p.Seq}})
		return d.Entry, ok
	case StateUnacked:
		if p.slot >= 0 && int(p.slot) < len(q.ledger.slots) {
			if ln := q.ledger.slots[p.slot]; ln != nil {
				return ln.Entry, ln.Seq == p.Seq
			}
		}
	case StateDying:
		d, ok := q.dyingMessage(p.Seq)
		return d.Entry, ok
	}
	return Entry{}, false
}

// Item is a message as Look finds it.
type Item struct {
	Position Position
	Entry    Entry
	At       Instant // delayed: until when; unacked: the deadline; dying: since when
	Expires  Instant // ready and delayed; 0: never
	Holder   ConsumerID
	Tag      uint64
	Reason   DeathReason
	Note     string
	Error    string // of the latest failed delivery
	Progress string // see Progress.Encode; "": none
	Shard    string // see Settings.ShardName
}

// FirstPosition returns the position before all messages of a state.
func FirstPosition(s State) Position {
	return Position{State: s, level: MaxPriorities - 1, at: math.MinInt64, slot: noSlot}
}

// lookSlots is how many slots of the ledger one Look reads at most.
const lookSlots = 4096

// Look appends the messages behind a position to out, at most limit of them. It returns the position to go on from, of which the State is
// beyond StateDying at the end. The position stays good when its message is gone.
//
// States come in the order of the constants, without those that have no bit in states. Ready messages come by level from the highest, and
// by seq within a level; delayed ones by time; unacked ones by slot; dying ones by seq. One call may return less than limit before the
// end. Its cost is that of finding the position, however many messages the queue holds.
func (q *Queue) Look(after Position, states uint8, limit int, out []Item) ([]Item, Position) {
	had := len(out)
	out, after = q.lookBehind(after, states, had+limit, out)
	for i := range out[had:] {
		s := &out[had+i]
		s.Progress = q.extraOf(&s.Entry).progress
		s.Shard = q.Def.ShardName()
		s.Error = q.lastError(&s.Entry)
		if q.number(s.Entry) != s.Entry.Seq {
			s.Position.first = q.number(s.Entry)
		}
	}
	return out, after
}

// Messages yields all messages of q, in the order of Look.
func (q *Queue) Messages(yield func(Item) bool) {
	var page []Item
	for after := FirstPosition(StateReady); after.State <= StateDying; {
		page, after = q.Look(after, math.MaxUint8, BrowsePage, page[:0])
		for _, m := range page {
			if !yield(m) {
				return
			}
		}
	}
}

func (q *Queue) lookBehind(after Position, states uint8, enough int, out []Item) ([]Item, Position) {
	for ; after.State <= StateDying; after = FirstPosition(after.State + 1) {
		if states&(1<<after.State) == 0 {
			continue
		}
		switch after.State {
		case StateReady:
			out = q.lookReady(after, enough, out)
		case StateDelayed:
			out = q.lookDelayed(after, enough, out)
		case StateUnacked:
			var over bool
			out, after.slot, over = q.ledger.look(after.slot, enough, out)
			if !over {
				return out, after
			}
		case StateDying:
			out = q.lookDying(after, enough, out)
		}
		if len(out) == enough {
			return out, out[len(out)-1].Position
		}
	}
	return out, after
}

func (q *Queue) lookReady(after Position, enough int, out []Item) []Item {
	r := &q.ready
	for l := r.occupiedFrom(int(after.level)); l >= 0 && len(out) < enough; l = r.occupiedFrom(l - 1) {
		from := uint64(1)
		if l == int(after.level) {
			from = after.Seq + 1
		}
		r.from(l, from, func(e Entry) bool {
			p := Position{Seq: e.Seq, State: StateReady, level: e.Level}
			out = append(out, Item{Position: p, Entry: e, Expires: q.expiry(e)})
			return len(out) < enough
		})
	}
	return out
}

func (q *Queue) lookDelayed(after Position, enough int, out []Item) []Item {
	btree.AscendGreaterOrEqual(q.delayed, delayed{after.at, Entry{Seq: after.Seq + 1}}, func(d delayed) bool {
		p := Position{Seq: d.Seq, State: StateDelayed, at: d.at}
		out = append(out, Item{Position: p, Entry: d.Entry, At: d.at, Expires: q.expiry(d.Entry)})
		return len(out) < enough
	})
	return out
}

// look is Queue.Look for unacked messages. It returns the last slot that it has read, and whether that was the last of all.
func (l *ledger) look(after SlotID, enough int, out []Item) ([]Item, SlotID, bool) {
	for range lookSlots {
		after++
		if int(after) >= len(l.slots) {
			return out, after, true
		}
		ln := l.slots[after]
		if ln == nil {
			continue
		}
		out = append(out, Item{
			Position: Position{Seq: ln.Seq, State: StateUnacked, slot: after}, Entry: ln.Entry, At: ln.deadline,
			Holder: ln.holder.id, Tag: ln.tag,
		})
		if len(out) == enough {
			break
		}
	}
	return out, after, false
}

func (q *Queue) lookDying(after Position, enough int, out []Item) []Item {
	btree.AscendGreaterOrEqual(q.dying, dying{Entry: Entry{Seq: after.Seq + 1}}, func(d dying) bool {
		out = append(out, Item{
			Position: Position{Seq: d.Seq, State: StateDying}, Entry: d.Entry, At: d.at, Reason: d.reason, Note: d.note,
		})
		return len(out) < enough
	})
	return out
}

// BrowsePage is how many messages a caller reads at a time while it holds the lock of the replica.
const BrowsePage = 64

// ItemAt returns the message that Locate has just found at p.
func (q *Queue) ItemAt(p Position) Item {
	p.Seq--
	p.slot--
	items, _ := q.Look(p, 1<<p.State, 1, nil)
	return items[0]
}

// SkipTo returns the position from which Look leaves out the ready messages of the level of p up to seq.
func (p Position) SkipTo(seq uint64) Position {
	if p.State == StateReady && p.Seq < seq {
		p.Seq = seq
		p.first = 0
	}
	return p
}

// AppendTo appends p for DecodePosition. It is not stored, and so no format.
func (p Position) AppendTo(dst []byte) []byte {
	dst = wire.AppendUvarint(wire.AppendUvarint(dst, p.Seq), p.first)
	dst = wire.AppendUvarint(wire.AppendUvarint(dst, uint64(p.at)), uint64(p.slot))
	return append(dst, byte(p.State), p.level)
}

// DecodePosition is the inverse of Position.AppendTo. It returns false for all that is not the position of a message.
func DecodePosition(b []byte) (p Position, ok bool) {
	if p.UnmarshalBinary(b) != nil || p.Seq == 0 || p.Seq > math.MaxInt64 || p.slot < 0 {
		return Position{}, false
	}
	return p, p.State >= StateReady && p.State <= StateDying
}

// Storable reports whether a Change can hold p.
func (p Position) Storable() bool { return p.State <= StateDying && p.slot >= 0 }

// MarshalBinary implements encoding.BinaryMarshaler.
func (p Position) MarshalBinary() ([]byte, error) { return p.AppendTo(nil), nil }

// UnmarshalBinary implements encoding.BinaryUnmarshaler. Unlike DecodePosition it also accepts the positions between messages.
func (p *Position) UnmarshalBinary(b []byte) error {
	r := wire.NewReader(b)
	seq, first, at, slot := r.Uvarint(), r.Uvarint(), Instant(r.Uvarint()), int64(r.Uvarint())
	state, level := State(r.Byte()), r.Byte()
	if r.Done() != nil || slot < -1 || slot > math.MaxInt32-lookSlots {
		return wire.ErrMalformed
	}
	*p = Position{Seq: seq, first: first, at: at, slot: SlotID(slot), State: state, level: level}
	return nil
}
