package proxy

import (
	"context"
	"slices"
	"sync"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/wire"
	"github.com/boursemq/bourse/replicate/internal/raftentry"
	"github.com/boursemq/bourse/replicate/internal/transport"
)

// serverConn is the host's end of a connection. Only the goroutine of the connection uses sessions.
type serverConn struct {
	env      *Env
	node     uint64
	out      *outbox
	sessions map[uint64]*serverSession // by group
	running  sync.WaitGroup            // the goroutines that answer questions
	asked    sync.Map                  // by number, the context.CancelFunc of a question
}

// Drain implements transport.TunnelEnd.
func (g *serverConn) Drain(write func(frame []byte) error) { g.out.Drain(write) }

// Receive implements transport.TunnelEnd.
func (g *serverConn) Receive(body []byte) error { return eachMessage(body, g.serve) }

// Closed implements transport.TunnelEnd.
func (g *serverConn) Closed() {
	for _, v := range g.sessions {
		v.end()
	}
	g.running.Wait()
}

// serve handles one message of a proxy. It does not block, and does not keep the payload.
func (g *serverConn) serve(m message) error {
	in := wire.NewReader(m.payload)
	switch v := g.sessions[m.groupID]; m.verb {
	case verbOpen, verbClose:
		if v != nil {
			delete(g.sessions, m.groupID)
			v.end()
		}
		if m.verb == verbOpen {
			g.openSession(m, &in)
		}
	case verbBatch:
		if !raftentry.Relayable(m.payload) {
			return transport.ErrBadFrame
		}
		if v != nil && !v.ended.Load() {
			h := v.host
			h.mu.Lock()
			defer h.mu.Unlock()
			if h.held {
				h.waiting = append(h.waiting, slices.Clone(m.payload))
			} else {
				h.log.ProposeForProxy(m.payload)
			}
		}
	case verbAsk, verbCatchUp:
		seen, question := in.Uvarint(), slices.Clone(in.Rest())
		ctx, cancel := context.WithCancel(g.out.ctx)
		g.asked.Store(m.number, cancel)
		g.running.Go(func() { // ends with ctx; closed waits for it
			defer g.asked.Delete(m.number)
			defer cancel()
			g.answer(ctx, g.env.Server(m.groupID), m, seen, question)
		})
	case verbForget:
		if cancel, ok := g.asked.Load(m.number); ok {
			cancel.(context.CancelFunc)() //nolint:errcheck // nothing else is stored
		}
	}
	return in.Err()
}

func (g *serverConn) openSession(m message, in *wire.Reader) {
	v := &serverSession{
		host: g.env.Server(m.groupID), from: g, number: m.number,
		session: uint32(in.Uvarint()), stream: in.Uvarint(), answered: in.Uvarint(), seen: in.Uvarint(),
	}
	if v.host == nil || m.groupID == 1 {
		g.out.send(verbEnded, m.groupID, m.number, nil, nil)
		return
	}
	g.sessions[m.groupID] = v
	h := v.host
	h.mu.Lock()
	h.sessions = append(h.sessions, v)
	h.mu.Unlock()
	v.wake()
}

func (g *serverConn) answer(ctx context.Context, h *Server, m message, seen uint64, question []byte) {
	applied := func() uint64 { // the lock makes it count all that a question has seen of a running Update
		h.replica.Lock()
		defer h.replica.Unlock()
		return h.replica.CommandsLocked()
	}
	err, answer := engine.ErrMoved, []byte(nil)
	for h != nil && !h.log.Proxied() {
		if applied() < seen {
			if h.env.Stopper.SleepContext(ctx, h.env.Timing.RTT/5) == nil {
				continue
			}
		} else if m.verb == verbCatchUp {
			err = h.log.CatchUp(ctx)
		} else {
			answer, err = h.log.Sharer().Answer(ctx, question)
		}
		break
	}
	g.out.awaitRoom()
	if ctx.Err() != nil {
		return
	}
	if err != nil {
		g.out.send(verbNoAnswer, m.groupID, m.number, nil, nil)
	} else {
		g.out.send(verbAnswer, m.groupID, m.number, appendVarints(nil, applied()), answer)
	}
}
