package machine

import (
	"math"

	"github.com/boursemq/bourse/internal/btree"
	"github.com/boursemq/bourse/internal/machine/status"
	"github.com/boursemq/bourse/internal/model"
)

// Locate finds the message that was seen at p, and returns its present position. If the message has moved, Locate may have to scan all
// unacked messages.
func (q *Queue) Locate(p model.Position) (model.Position, Entry, bool) {
	number := p.Number()
	if e, ok := q.entryAt(p); ok && q.number(e) == number {
		return p, e, true
	}
	p, e, ok := q.search(q.seqOf(number))
	if !ok || q.number(e) != number {
		return model.Position{}, Entry{}, false
	}
	if p.Seq != number {
		p.OriginalSeq = number
	}
	return p, e, true
}

// search finds a message by its seq alone.
func (q *Queue) search(seq uint64) (model.Position, Entry, bool) {
	p, e, ok := q.searchIndexed(seq)
	for s := 0; s < len(q.ledger.Slots()) && !ok; s++ {
		if dv := q.ledger.Slots()[s]; dv != nil && dv.Seq == seq {
			return model.Position{Seq: seq, State: model.StateUnacked, Slot: model.SlotID(s)}, dv.Entry, true
		}
	}
	return p, e, ok
}

// searchIndexed is search without the unacked messages, which have no index by seq.
func (q *Queue) searchIndexed(seq uint64) (model.Position, Entry, bool) {
	for l := q.ready.OccupiedFrom(q.ready.Levels() - 1); l >= 0; l = q.ready.OccupiedFrom(l - 1) {
		if e, ok := q.ready.Find(uint8(l), seq); ok {
			return model.Position{Seq: seq, State: model.StateReady, Level: uint8(l)}, e, true
		}
	}
	if e, ok := q.entryAt(model.Position{Seq: seq, State: model.StateDying}); ok {
		return model.Position{Seq: seq, State: model.StateDying}, e, true
	}
	p := model.Position{Seq: seq, State: model.StateDelayed, At: q.delayOf(seq)}
	if e, ok := q.entryAt(p); ok {
		return p, e, true
	}
	return p, Entry{}, false
}

// entryAt returns the message at p, if it is still there.
func (q *Queue) entryAt(p model.Position) (e Entry, ok bool) {
	switch p.State {
	case model.StateReady:
		if int(p.Level) < q.ready.Levels() {
			return q.ready.Find(p.Level, p.Seq)
		}
	case model.StateDelayed:
		d, ok := btree.Get(q.delayed, delayed{p.At, Entry{Seq: p.Seq}})
		return d.Entry, ok
	case model.StateUnacked:
		if p.Slot >= 0 && int(p.Slot) < len(q.ledger.Slots()) {
			if dv := q.ledger.At(p.Slot); dv != nil {
				return dv.Entry, dv.Seq == p.Seq
			}
		}
	case model.StateDying:
		d, ok := q.dyingMessage(p.Seq)
		return d.Entry, ok
	}
	return Entry{}, false
}

// Browse appends to out up to limit messages that follow a position. It returns the position to continue from, whose State is greater than
// StateDying at the end. A position stays valid after its message is gone.
//
// states has a bit for each State to include, and states come in the order of their constants. Ready messages are ordered by level, highest
// first, and then by seq. Delayed messages are ordered by time, unacked messages by slot, and dying messages by seq. A call may return
// fewer than limit messages before the end. Its cost does not depend on the length of the queue, apart from finding the position.
func (q *Queue) Browse(after model.Position, states uint8, limit int, out []model.Item) ([]model.Item, model.Position) {
	return q.browseAfter(after, states, len(out)+limit, out)
}

// item returns what Browse shows of the message e at p, without the fields that depend on its state.
func (q *Queue) item(p model.Position, e Entry) model.Item {
	if number := q.number(e); number != e.Seq {
		p.OriginalSeq = number
	}
	return model.Item{
		Position: p, Entry: e.Public(), Progress: q.extraOf(&e).progress, Journal: q.journalOf(&e).Journal, Shard: q.Def.ShardName(),
		Error: q.lastError(&e), HasRecord: q.records.Of(p.Number()) != status.Record{},
	}
}

// Messages yields all messages of q, in the order of Browse.
func (q *Queue) Messages(yield func(model.Item) bool) {
	var page []model.Item
	for after := model.FirstPosition(model.StateReady); after.State <= model.StateDying; {
		page, after = q.Browse(after, math.MaxUint8, model.BrowsePage, page[:0])
		for _, m := range page {
			if !yield(m) {
				return
			}
		}
	}
}

func (q *Queue) browseAfter(after model.Position, states uint8, enough int, out []model.Item) ([]model.Item, model.Position) {
	for ; after.State <= model.StateDying; after = model.FirstPosition(after.State + 1) {
		if states&(1<<after.State) == 0 {
			continue
		}
		switch after.State {
		case model.StateReady:
			out = q.browseReady(after, enough, out)
		case model.StateDelayed:
			out = q.browseDelayed(after, enough, out)
		case model.StateUnacked:
			var over bool
			out, after.Slot, over = q.browseUnacked(after.Slot, enough, out)
			if !over {
				return out, after
			}
		case model.StateDying:
			out = q.browseDying(after, enough, out)
		}
		if len(out) == enough {
			last := out[len(out)-1].Position
			last.OriginalSeq = 0
			return out, last
		}
	}
	return out, after
}

func (q *Queue) browseReady(after model.Position, enough int, out []model.Item) []model.Item {
	r := &q.ready
	for l := r.OccupiedFrom(int(after.Level)); l >= 0 && len(out) < enough; l = r.OccupiedFrom(l - 1) {
		from := uint64(1)
		if l == int(after.Level) {
			from = after.Seq + 1
		}
		r.From(l, from, func(e Entry) bool {
			item := q.item(model.Position{Seq: e.Seq, State: model.StateReady, Level: e.Level}, e)
			item.Expires = q.expiry(e)
			out = append(out, item)
			return len(out) < enough
		})
	}
	return out
}

func (q *Queue) browseDelayed(after model.Position, enough int, out []model.Item) []model.Item {
	btree.AscendGreaterOrEqual(q.delayed, delayed{after.At, Entry{Seq: after.Seq + 1}}, func(d delayed) bool {
		item := q.item(model.Position{Seq: d.Seq, State: model.StateDelayed, At: d.at}, d.Entry)
		item.At = d.at
		item.Expires = q.expiry(d.Entry)
		out = append(out, item)
		return len(out) < enough
	})
	return out
}

// browseUnacked is Browse for unacked messages. It returns the last slot that it has scanned, and whether it has reached the end.
func (q *Queue) browseUnacked(after model.SlotID, enough int, out []model.Item) ([]model.Item, model.SlotID, bool) {
	l := &q.ledger
	for range model.BrowseSlots {
		after++
		if int(after) >= len(l.Slots()) {
			return out, after, true
		}
		dv := l.At(after)
		if dv == nil {
			continue
		}
		item := q.item(model.Position{Seq: dv.Seq, State: model.StateUnacked, Slot: after}, dv.Entry)
		item.At = dv.Deadline()
		item.Holder = dv.Holder().ID()
		item.Tag = dv.Tag()
		out = append(out, item)
		if len(out) == enough {
			break
		}
	}
	return out, after, false
}

func (q *Queue) browseDying(after model.Position, enough int, out []model.Item) []model.Item {
	btree.AscendGreaterOrEqual(q.dying, dying{Entry: Entry{Seq: after.Seq + 1}}, func(d dying) bool {
		item := q.item(model.Position{Seq: d.Seq, State: model.StateDying}, d.Entry)
		item.At = d.at
		item.Reason = d.reason
		item.Note = d.note
		out = append(out, item)
		return len(out) < enough
	})
	return out
}

// ItemAt returns the message that Locate has just found at p.
func (q *Queue) ItemAt(p model.Position) model.Item {
	p.Seq--
	p.Slot--
	items, _ := q.Browse(p, 1<<p.State, 1, nil)
	return items[0]
}
