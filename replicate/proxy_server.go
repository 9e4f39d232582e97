package replicate

import (
	"context"
	"maps"
	"sync"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/wire"
)

// hosting serves the proxies of other nodes from this node's replica of a group. Only the goroutine of the log calls serveGuests.
type hosting struct {
	env     *proxyEnv
	groupID uint64
	replica *replica
	log     hostedLog

	answers map[uint64]*recentAnswers // by stream; guarded by replica.run

	mu       sync.Mutex // guards below; taken after replica.run, and held while an entry is proposed
	visitors []*visitor
	held     bool     // for a handover
	waiting  [][]byte // entries of guests meanwhile

	leader, term uint64 // that the visitors were told; owned by run
}

// hostedLog is what a server needs from the log of its group.
type hostedLog interface {
	// ledBy returns the leader of the group and its term, or zeros.
	ledBy() (leader, term uint64)

	// proxied reports whether the log has no state of its own, and so cannot serve others.
	proxied() bool

	// sharer returns the machine of the log.
	sharer() engine.Sharer

	// proposeForGuest proposes the entry of another node. There is no result: that node sends again what it does not see applied.
	proposeForGuest(entry []byte)

	CatchUp(ctx context.Context) error
}

// newHosting returns the server for the log of a group.
func (ps *passages) newHosting(groupID uint64, r *replica, log hostedLog) *hosting {
	return &hosting{env: &ps.env, groupID: groupID, replica: r, log: log}
}

// streamBegan is called when a stream has begun, with the replica's lock held. It drops the answers of the streams that have ended.
func (h *hosting) streamBegan(id uint64) {
	maps.DeleteFunc(h.answers, func(stream uint64, _ *recentAnswers) bool { return !h.replica.hasStreamLocked(stream) })
	h.each(id, (*visitor).wake)
}

// noteGap tells the owner of a stream that a batch of the given attempt was refused, because one before it is missing.
func (h *hosting) noteGap(stream uint64, attempt uint32) {
	h.each(stream, func(v *visitor) {
		v.gap.Store(uint64(attempt) + 1)
		v.wake()
	})
}

// forgetAnswers drops all answers. The caller holds the replica's lock.
func (h *hosting) forgetAnswers() { h.answers = nil }

// recentAnswers has the answers to the last batches of a stream, by sequence modulo flightBatches. Its node has all earlier ones, since it
// has no more batches in flight.
type recentAnswers [flightBatches]struct {
	seq     uint64
	encoded []byte // their number; then for each the code and the data
}

// keepAnswers notes the answers to a batch of any stream, since any node may become a guest and ask for them.
func (h *hosting) keepAnswers(stream, seq uint64, entries []bourse.Entry) {
	recent := h.answers[stream]
	if recent == nil {
		recent = new(recentAnswers)
		if h.answers == nil {
			h.answers = map[uint64]*recentAnswers{}
		}
		h.answers[stream] = recent
	}
	at := &recent[seq%flightBatches]
	if cap(at.encoded) > 4<<10 {
		at.encoded = nil
	}
	b := wire.AppendUvarint(at.encoded[:0], uint64(len(entries)))
	for i := range entries {
		b = wire.AppendBytes(wire.AppendUvarint(b, entries[i].Answer.Code), entries[i].Answer.Data)
	}
	at.seq = seq
	at.encoded = b
	h.each(stream, (*visitor).wake)
}

// answersOf returns nil for a batch that a snapshot has skipped.
func (h *hosting) answersOf(stream, seq uint64) []byte {
	if recent := h.answers[stream]; recent != nil && recent[seq%flightBatches].seq == seq {
		return recent[seq%flightBatches].encoded
	}
	return nil
}

// each calls f for the visitors with a stream; 0: for all.
func (h *hosting) each(stream uint64, f func(*visitor)) {
	h.mu.Lock()
	defer h.mu.Unlock()
	for _, v := range h.visitors {
		if stream == 0 || v.stream == stream {
			f(v)
		}
	}
}

// endVisits sends all guests to look for a host again.
func (h *hosting) endVisits() { h.each(0, (*visitor).end) }

// serveGuests tells the proxies about a new leader. While held is true it keeps their entries back for a handover, and afterwards it
// proposes them. It reports whether this node has become the leader since the last call.
func (h *hosting) serveGuests(held bool) (elected bool) {
	if leader, term := h.log.ledBy(); leader != h.leader || term != h.term {
		h.leader = leader
		h.term = term
		h.each(0, (*visitor).wake)
		elected = leader == h.env.NodeID
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	h.held = held
	if !held {
		for _, entry := range h.waiting {
			h.log.proposeForGuest(entry)
		}
		h.waiting = nil
	}
	return elected
}
