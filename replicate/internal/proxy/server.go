package proxy

import (
	"context"
	"maps"
	"sync"

	"github.com/boursemq/bourse/internal/logapi"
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

	answers map[uint64]*recentAnswers // by stream; guarded by the replica's lock

	mu       sync.Mutex // guards below; taken after the replica's lock, and held while an entry is proposed
	sessions []*serverSession
	held     bool     // entries are held back during a leadership transfer
	waiting  [][]byte // the entries that are held back

	leader, term uint64 // as of the last Step; owned by the goroutine of the log
}

// ServerLog is what a server needs from the log of its group.
type ServerLog interface {
	// LedBy returns the leader of the group and its term, or zeros.
	LedBy() (leader, term uint64)

	// Proxied reports whether the log has no state of its own, and so cannot serve others.
	Proxied() bool

	// Sharer returns the machine of the log.
	Sharer() logapi.Sharer

	// ProposeForProxy proposes the entry of another node. There is no result: that node sends again what it does not see applied.
	ProposeForProxy(entry []byte)

	CatchUp(ctx context.Context) error
}

// NewServer returns the server for the log of a group.
func (p *Pool) NewServer(groupID uint64, r *fsm.Replica, log ServerLog) *Server {
	return &Server{env: &p.env, groupID: groupID, replica: r, log: log}
}

// StreamBegan is called when a stream has begun, with the replica's lock held. It drops the answers of the streams that have ended.
func (s *Server) StreamBegan(id uint64) {
	maps.DeleteFunc(s.answers, func(stream uint64, _ *recentAnswers) bool { return !s.replica.HasStreamLocked(stream) })
	s.each(id, (*serverSession).wake)
}

// NoteGap tells the owner of a stream that a batch of the given attempt was refused, because one before it is missing.
func (s *Server) NoteGap(stream uint64, attempt uint32) {
	s.each(stream, func(session *serverSession) {
		session.gap.Store(uint64(attempt) + 1)
		session.wake()
	})
}

// ForgetAnswers drops all answers. The caller holds the replica's lock.
func (s *Server) ForgetAnswers() { s.answers = nil }

// recentAnswers has the answers to the last batches of a stream, indexed by sequence modulo raftentry.MaxInFlight. The stream's node has
// received all earlier answers, since it never has more batches in flight.
type recentAnswers [raftentry.MaxInFlight]struct {
	seq     uint64
	encoded []byte // the number of answers, and then the code and the data of each
}

// KeepAnswers notes the answers to a batch of any stream, since any node may become a proxy and ask for them.
func (s *Server) KeepAnswers(stream, seq uint64, entries []logapi.Entry) {
	recent := s.answers[stream]
	if recent == nil {
		recent = new(recentAnswers)
		if s.answers == nil {
			s.answers = map[uint64]*recentAnswers{}
		}
		s.answers[stream] = recent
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
	s.each(stream, (*serverSession).wake)
}

// AnswersOf returns the encoded answers to a batch. It returns nil if they are too old, or if a snapshot has skipped the batch. The caller
// holds the replica's lock.
func (s *Server) AnswersOf(stream, seq uint64) []byte {
	if recent := s.answers[stream]; recent != nil && recent[seq%raftentry.MaxInFlight].seq == seq {
		return recent[seq%raftentry.MaxInFlight].encoded
	}
	return nil
}

// each calls f for each session of a stream, or for all sessions if stream is 0.
func (s *Server) each(stream uint64, f func(*serverSession)) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, session := range s.sessions {
		if stream == 0 || session.stream == stream {
			f(session)
		}
	}
}

// EndSessions ends all sessions, so that the proxies look for a host again.
func (s *Server) EndSessions() { s.each(0, (*serverSession).end) }

// Step tells the proxies about a new leader. While held is true it keeps their entries back for a handover, and afterwards it
// proposes them. It reports whether this node has become the leader since the last call.
func (s *Server) Step(held bool) (elected bool) {
	if leader, term := s.log.LedBy(); leader != s.leader || term != s.term {
		s.leader = leader
		s.term = term
		s.each(0, (*serverSession).wake)
		elected = leader == s.env.NodeID
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.held = held
	if !held {
		for _, entry := range s.waiting {
			s.log.ProposeForProxy(entry)
		}
		s.waiting = nil
	}
	return elected
}
