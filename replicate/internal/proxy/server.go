package proxy

import (
	"context"
	"maps"
	"sync"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/wire"
	"github.com/boursemq/bourse/replicate/internal/fsm"
	"github.com/boursemq/bourse/replicate/internal/raftentry"
)

// Server serves the proxies of other nodes from this node's replica of a group. Only the goroutine of the log calls Step.
type Server struct {
	env     *Env
	groupID uint64
	replica *fsm.Replica
	log     ServerLog

	answers map[uint64]*recentAnswers // by stream; guarded by fsm.Replica.mu

	mu       sync.Mutex // guards below; taken after fsm.Replica.mu, and held while an entry is proposed
	sessions []*serverSession
	held     bool     // for a handover
	waiting  [][]byte // entries of proxies meanwhile

	leader, term uint64 // that the sessions were told; owned by run
}

// ServerLog is what a server needs from the log of its group.
type ServerLog interface {
	// LedBy returns the leader of the group and its term, or zeros.
	LedBy() (leader, term uint64)

	// Proxied reports whether the log has no state of its own, and so cannot serve others.
	Proxied() bool

	// Sharer returns the machine of the log.
	Sharer() engine.Sharer

	// ProposeForProxy proposes the entry of another node. There is no result: that node sends again what it does not see applied.
	ProposeForProxy(entry []byte)

	CatchUp(ctx context.Context) error
}

// NewServer returns the server for the log of a group.
func (ps *Pool) NewServer(groupID uint64, r *fsm.Replica, log ServerLog) *Server {
	return &Server{env: &ps.env, groupID: groupID, replica: r, log: log}
}

// StreamBegan is called when a stream has begun, with the replica's lock held. It drops the answers of the streams that have ended.
func (h *Server) StreamBegan(id uint64) {
	maps.DeleteFunc(h.answers, func(stream uint64, _ *recentAnswers) bool { return !h.replica.HasStreamLocked(stream) })
	h.each(id, (*serverSession).wake)
}

// NoteGap tells the owner of a stream that a batch of the given attempt was refused, because one before it is missing.
func (h *Server) NoteGap(stream uint64, attempt uint32) {
	h.each(stream, func(v *serverSession) {
		v.gap.Store(uint64(attempt) + 1)
		v.wake()
	})
}

// ForgetAnswers drops all answers. The caller holds the replica's lock.
func (h *Server) ForgetAnswers() { h.answers = nil }

// recentAnswers has the answers to the last batches of a stream, by sequence modulo raftentry.MaxInFlight. Its node has all earlier ones,
// since it has no more batches in flight.
type recentAnswers [raftentry.MaxInFlight]struct {
	seq     uint64
	encoded []byte // their number; then for each the code and the data
}

// KeepAnswers notes the answers to a batch of any stream, since any node may become a proxy and ask for them.
func (h *Server) KeepAnswers(stream, seq uint64, entries []bourse.Entry) {
	recent := h.answers[stream]
	if recent == nil {
		recent = new(recentAnswers)
		if h.answers == nil {
			h.answers = map[uint64]*recentAnswers{}
		}
		h.answers[stream] = recent
	}
	at := &recent[seq%raftentry.MaxInFlight]
	if cap(at.encoded) > 4<<10 {
		at.encoded = nil
	}
	b := wire.AppendUvarint(at.encoded[:0], uint64(len(entries)))
	for i := range entries {
		b = wire.AppendBytes(wire.AppendUvarint(b, entries[i].Answer.Code), entries[i].Answer.Data)
	}
	at.seq = seq
	at.encoded = b
	h.each(stream, (*serverSession).wake)
}

// AnswersOf returns nil for a batch that a snapshot has skipped.
func (h *Server) AnswersOf(stream, seq uint64) []byte {
	if recent := h.answers[stream]; recent != nil && recent[seq%raftentry.MaxInFlight].seq == seq {
		return recent[seq%raftentry.MaxInFlight].encoded
	}
	return nil
}

// each calls f for the sessions with a stream; 0: for all.
func (h *Server) each(stream uint64, f func(*serverSession)) {
	h.mu.Lock()
	defer h.mu.Unlock()
	for _, v := range h.sessions {
		if stream == 0 || v.stream == stream {
			f(v)
		}
	}
}

// EndSessions sends all proxies to look for a host again.
func (h *Server) EndSessions() { h.each(0, (*serverSession).end) }

// Step tells the proxies about a new leader. While held is true it keeps their entries back for a handover, and afterwards it
// proposes them. It reports whether this node has become the leader since the last call.
func (h *Server) Step(held bool) (elected bool) {
	if leader, term := h.log.LedBy(); leader != h.leader || term != h.term {
		h.leader = leader
		h.term = term
		h.each(0, (*serverSession).wake)
		elected = leader == h.env.NodeID
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	h.held = held
	if !held {
		for _, entry := range h.waiting {
			h.log.ProposeForProxy(entry)
		}
		h.waiting = nil
	}
	return elected
}
