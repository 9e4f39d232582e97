package proxy

import (
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/wire"
	"github.com/boursemq/bourse/replicate/internal/raftentry"
	"github.com/boursemq/bourse/replicate/internal/transport"
)

// serverSession is a session at its host.
type serverSession struct {
	host    *Server // fixed, as are all above work
	from    *serverConn
	number  uint64
	session uint32
	stream  uint64
	seen    uint64 // commands that the host must have applied before it says anything

	work  atomic.Int32  // 0: idle; 1: tell is running; 2: and is to run again
	ended atomic.Bool   // the session is over
	gap   atomic.Uint64 // one more than the attempt of a batch that came behind a gap; 0: none

	// owned by tell
	feed     engine.Feed
	answered uint64    // the last sequence
	told     [3]uint64 // leader, term and stream
	gone     bool
}

// wake makes the session send what is new. It does not block. A goroutine exists only meanwhile, since most sessions are idle.
func (v *serverSession) wake() {
	if v.work.Swap(2) != 0 {
		return
	}
	go func() { // ends when there is no news. It only reads the log, which waits for it by fsm.Replica.mu
		for v.work.Store(1); ; v.work.Store(1) {
			v.sendUpdate()
			if v.work.CompareAndSwap(1, 0) {
				return
			}
		}
	}()
}

func (v *serverSession) end() {
	v.ended.Store(true)
	v.wake()
}

var updateBuffers = sync.Pool{New: func() any { return new([]byte) }}

func (v *serverSession) sendUpdate() {
	if v.gone {
		return
	}
	h, out := v.host, v.from.out
	out.awaitRoom()
	buffer, _ := updateBuffers.Get().(*[]byte)
	defer updateBuffers.Put(buffer)
	b, news := v.appendUpdate((*buffer)[:0])
	if news != nil {
		b = news(b)
	}
	if cap(b) <= transport.MaxKeptBuffer {
		*buffer = b
	}
	if len(b) > 0 {
		out.send(verbUpdate, h.groupID, v.number, b, nil)
	} else if v.ended.Load() {
		v.gone = true
		if v.feed != nil {
			v.feed.Close()
		}
		h.mu.Lock()
		h.sessions = slices.DeleteFunc(h.sessions, func(other *serverSession) bool { return other == v })
		h.mu.Unlock()
		out.send(verbEnded, h.groupID, v.number, nil, nil)
	}
}

// appendUpdate appends nothing, or as varints: the commands applied, serverSession.gap, the sequence of the first batch that is answered,
// leader, term, the proxy's last stream, the number of batches, and their answers with a length. The news of the machine follow.
func (v *serverSession) appendUpdate(dst []byte) (_ []byte, news func([]byte) []byte) {
	h, r := v.host, v.host.replica
	leader, term := h.log.LedBy()
	r.Lock()
	defer r.Unlock()
	switch {
	case r.DetachedLocked() || h.log.Proxied():
		v.ended.Store(true)
	case v.feed != nil || v.ended.Load():
	case r.CommandsLocked() < v.seen:
		time.AfterFunc(h.env.Timing.RTT/5, v.wake)
		return dst, nil
	default:
		v.feed = h.log.Sharer().Feed(v.session, v.wake)
		if v.feed == nil {
			v.ended.Store(true)
		}
	}
	if v.ended.Load() {
		return dst, nil
	}
	at, _ := r.StreamLocked(v.from.node)
	first := v.answered + 1
	if at.ID == v.stream && at.Seq > v.answered {
		first = max(first, at.Seq-min(at.Seq, raftentry.MaxInFlight)+1)
		v.answered = at.Seq
	}
	answers, gap, state := v.answered+1-first, v.gap.Swap(0), [3]uint64{leader, term, at.ID}
	news = v.feed.Take(answers > 0)
	if news == nil && gap == 0 && state == v.told {
		return dst, nil
	}
	v.told = state
	dst = appendVarints(dst, r.CommandsLocked(), gap, first, leader, term, at.ID, answers)
	for seq := first; seq <= v.answered; seq++ {
		dst = wire.AppendBytes(dst, h.AnswersOf(v.stream, seq))
	}
	return dst, news
}
