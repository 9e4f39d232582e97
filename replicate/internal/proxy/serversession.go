package proxy

import (
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/boursemq/bourse/internal/logapi"
	"github.com/boursemq/bourse/internal/wire"
	"github.com/boursemq/bourse/replicate/internal/raftentry"
	"github.com/boursemq/bourse/replicate/internal/transport"
)

// serverSession is the host's side of a session.
type serverSession struct {
	server         *Server // fixed, as are all fields above work
	conn           *serverConn
	number         uint64
	machineSession uint32
	stream         uint64
	seen           uint64 // commands that the host must have applied before its first update

	work  atomic.Int32  // 0: idle; 1: sendUpdate is running; 2: it is running and must run again
	ended atomic.Bool   // the session is over
	gap   atomic.Uint64 // see ClientLog.HeardHost

	// owned by sendUpdate
	feed     logapi.Feed
	answered uint64    // the sequence of the last batch whose answers were sent
	lastSent [3]uint64 // the leader, the term and the stream in the last update
	removed  bool
}

// wake makes the session send an update. It does not block. The session has a goroutine only while it sends, since most sessions are idle.
func (s *serverSession) wake() {
	if s.work.Swap(2) != 0 {
		return
	}
	// The goroutine ends when there is nothing more to send. Nobody waits for it: it checks under the replica's lock that the log is still
	// open.
	go func() {
		for s.work.Store(1); ; s.work.Store(1) {
			s.sendUpdate()
			if s.work.CompareAndSwap(1, 0) {
				return
			}
		}
	}()
}

func (s *serverSession) end() {
	s.ended.Store(true)
	s.wake()
}

var updateBuffers = sync.Pool{New: func() any { return new([]byte) }}

func (s *serverSession) sendUpdate() {
	if s.removed {
		return
	}
	server, out := s.server, s.conn.out
	out.awaitRoom()
	buffer, _ := updateBuffers.Get().(*[]byte)
	defer updateBuffers.Put(buffer)
	b, events := s.appendUpdate((*buffer)[:0])
	if events != nil {
		b = events(b)
	}
	if cap(b) <= transport.MaxKeptBuffer {
		*buffer = b
	}
	if len(b) > 0 {
		out.send(verbUpdate, server.groupID, s.number, b, nil)
	} else if s.ended.Load() {
		s.removed = true
		if s.feed != nil {
			s.feed.Close()
		}
		server.mu.Lock()
		server.sessions = slices.DeleteFunc(server.sessions, func(other *serverSession) bool { return other == s })
		server.mu.Unlock()
		out.send(verbEnded, server.groupID, s.number, nil, nil)
	}
}

// appendUpdate appends the payload of a verbUpdate, or nothing if the proxy is up to date. The payload has these varints: the commands
// applied, gap, the sequence of the first batch that is answered, the leader, the term, the proxy's last stream, and the number of batches.
// The answers to each batch follow, with their length. The returned function, which may be nil, appends the machine's events.
func (s *serverSession) appendUpdate(dst []byte) (_ []byte, events func([]byte) []byte) {
	server, r := s.server, s.server.replica
	leader, term := server.log.LedBy()
	r.Lock()
	defer r.Unlock()
	switch {
	case r.DetachedLocked() || server.log.Proxied():
		s.ended.Store(true)
	case s.feed != nil || s.ended.Load():
	case r.CommandsLocked() < s.seen:
		time.AfterFunc(server.env.Timing.RTT/5, s.wake)
		return dst, nil
	default:
		s.feed = server.log.Sharer().Feed(s.machineSession, s.wake)
		if s.feed == nil {
			s.ended.Store(true)
		}
	}
	if s.ended.Load() {
		return dst, nil
	}
	at, _ := r.StreamLocked(s.conn.node)
	first := s.answered + 1
	if at.ID == s.stream && at.Seq > s.answered {
		first = max(first, at.Seq-min(at.Seq, raftentry.MaxInFlight)+1)
		s.answered = at.Seq
	}
	answers, gap, state := s.answered+1-first, s.gap.Swap(0), [3]uint64{leader, term, at.ID}
	events = s.feed.Take(answers > 0)
	if events == nil && gap == 0 && state == s.lastSent {
		return dst, nil
	}
	s.lastSent = state
	dst = wire.AppendUvarints(dst, r.CommandsLocked(), gap, first, leader, term, at.ID, answers)
	for seq := first; seq <= s.answered; seq++ {
		dst = wire.AppendBytes(dst, server.AnswersOf(s.stream, seq))
	}
	return dst, events
}
