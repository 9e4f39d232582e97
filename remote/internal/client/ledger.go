package client

import (
	"cmp"
	"slices"

	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/remote/internal/protocol"
)

// ledger lists the deliveries of a consumer with a lease, from their arrival until their end is durable. A claim names them all, and the
// settlements among them are then sent again. consumer.mu guards it.
//
// Settlements get no fsync of their own, so the client asks for one with each ping, and after syncAfter settlements.
type ledger struct {
	entries []entry // by ascending tag
	gone    int     // how many of them are in the state gone
	round   uint32  // how many calls of Sync have begun

	// rare has the details of some entries, by tag. An entry has no pointer, or each garbage collection would scan the whole list.
	rare map[uint64]*rareEntry

	unsynced int // settlements since the last Sync began, with large ones counted several times
	pending  int // entries for which isSettled is true
}

// syncAfter is the value of ledger.unsynced at which a Sync begins before the next ping.
const syncAfter = 16384

// bytesPerSettlement is the size of a result or a note that counts as one more settlement.
const bytesPerSettlement = 256

type entry struct {
	tag   uint64
	slot  model.SlotID
	round uint32 // ledger.round at its settlement
	state entryState
	rare  bool // it has details
}

type rareEntry struct {
	deadline   model.Instant      // after the last extension; 0: there was none
	settlement backend.Settlement // in the state settled
}

type entryState byte

const (
	gone      entryState = iota // it only waits to be removed from the list
	held                        // it is in the buffer, or with a handler
	withdrawn                   // its message is gone, but its handler may still block a message group
	settling                    // a call that ends it is under way
	applied                     // a claim has found that this call was carried out
	inDoubt                     // a claim could not tell that
	acked                       // from here on it has a settlement that may not be durable
	requeued                    // as by OpRequeue
	settled
)

func (e *entry) isSettled() bool { return e.state >= acked }

func (l *ledger) add(t backend.Ticket) {
	e := entry{tag: t.Tag, slot: t.Slot, state: held}
	if n := len(l.entries); n == 0 || l.entries[n-1].tag < t.Tag {
		l.entries = append(l.entries, e)
	} else if i, found := l.search(t.Tag); !found { // a server can put a large delivery back, and send it after a later one
		l.entries = slices.Insert(l.entries, i, e)
	}
}

func (l *ledger) search(tag uint64) (int, bool) {
	if n := len(l.entries); n > 0 { // recent tags are usually consecutive
		if back := l.entries[n-1].tag - tag; back < uint64(n) && l.entries[n-1-int(back)].tag == tag {
			return n - 1 - int(back), true
		}
	}
	return slices.BinarySearchFunc(l.entries, tag, func(e entry, tag uint64) int { return cmp.Compare(e.tag, tag) })
}

// find returns the entry of a delivery, or nil. The result is valid until the next call of add, remove or confirm.
func (l *ledger) find(tag uint64) *entry {
	if i, found := l.search(tag); found && l.entries[i].state != gone {
		return &l.entries[i]
	}
	return nil
}

// details returns the details of e, which it creates if necessary.
func (l *ledger) details(e *entry) *rareEntry {
	if l.rare == nil {
		l.rare = map[uint64]*rareEntry{}
	}
	if !e.rare {
		e.rare = true
		l.rare[e.tag] = new(rareEntry)
	}
	return l.rare[e.tag]
}

// deadline returns the deadline of e after its last extension, or 0 if there was none.
func (l *ledger) deadline(e *entry) model.Instant {
	if !e.rare {
		return 0
	}
	return l.rare[e.tag].deadline
}

// set changes the state of e, which is not gone.
func (l *ledger) set(e *entry, to entryState) {
	if e.isSettled() {
		l.pending--
	}
	e.state = to
	switch {
	case to == gone:
		if e.rare {
			e.rare = false
			delete(l.rare, e.tag)
		}
		l.gone++
	case e.isSettled():
		e.round = l.round
		l.pending++
		l.unsynced++
	}
}

func (l *ledger) remove(tag uint64) {
	if e := l.find(tag); e != nil {
		l.set(e, gone)
	}
	if l.gone > len(l.entries)/2 {
		l.compact()
	}
}

func (l *ledger) compact() {
	l.entries = slices.DeleteFunc(l.entries, func(e entry) bool { return e.state == gone })
	l.gone = 0
}

// settle records s, unless its delivery has a settlement already.
func (l *ledger) settle(s *backend.Settlement) {
	e := l.find(s.Tag)
	if e == nil || e.isSettled() {
		return
	}
	e.slot = s.Slot
	switch plain := (backend.Settlement{Ticket: s.Ticket, Verdict: s.Verdict}); {
	case *s == plain && s.Verdict == model.SettleAck:
		l.set(e, acked)
	case *s == releaseOf(s.Ticket):
		l.set(e, requeued)
	default:
		l.set(e, settled)
		kept := &l.details(e).settlement
		*kept = *s
		kept.Sync = false
		l.unsynced += len(s.Note) / bytesPerSettlement
		if s.Result != nil {
			l.unsynced += len(*s.Result) / bytesPerSettlement
		}
	}
}

func releaseOf(t backend.Ticket) backend.Settlement {
	return backend.Settlement{Ticket: t, Verdict: model.SettleRelease, Pause: model.NotStarted}
}

// unsettled yields the tickets of the unsettled deliveries with tags above after, up to last.
func (l *ledger) unsettled(after, last uint64, yield func(backend.Ticket)) {
	for i, _ := l.search(after + 1); i < len(l.entries) && l.entries[i].tag <= last; i++ {
		if e := &l.entries[i]; e.state == held || e.state == withdrawn {
			yield(backend.Ticket{Tag: e.tag, Slot: e.slot})
		}
	}
}

// beginSync returns the argument for confirm.
func (l *ledger) beginSync() (round uint32) {
	l.unsynced = 0
	l.round++
	return l.round
}

// confirm forgets the settlements that came before a Sync.
func (l *ledger) confirm(round uint32) {
	for i := range l.entries {
		if e := &l.entries[i]; e.isSettled() && int32(round-e.round) > 0 {
			l.set(e, gone)
		}
	}
	l.compact()
	if len(l.entries) == 0 && l.unsynced == 0 && cap(l.entries) > 2*syncAfter {
		l.entries = nil
		l.rare = nil
	}
}

// command returns the command that repeats the settlement of e.
func (l *ledger) command(e *entry) protocol.Command {
	t := backend.Ticket{Tag: e.tag, Slot: e.slot}
	switch e.state { //nolint:exhaustive // the others have no settlement
	case acked:
		return protocol.Command{Op: protocol.OpAck, Settlement: backend.Settlement{Ticket: t}}
	case requeued:
		return protocol.Command{Op: protocol.OpSettle, Settlement: releaseOf(t)}
	}
	return protocol.Command{Op: protocol.OpSettle, Settlement: l.rare[e.tag].settlement}
}
