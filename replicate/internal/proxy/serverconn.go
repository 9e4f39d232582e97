package proxy

import (
	"context"
	"slices"
	"sync"

	"github.com/boursemq/bourse/internal/logapi"
	"github.com/boursemq/bourse/internal/wire"
	"github.com/boursemq/bourse/replicate/internal/raftentry"
	"github.com/boursemq/bourse/replicate/internal/transport"
)

// serverConn is the host's end of a connection. Only the goroutine of the connection uses sessions.
type serverConn struct {
	pool     *Pool
	env      *Env
	node     uint64
	out      *outbox
	sessions map[uint64]*serverSession // by group
	running  sync.WaitGroup            // the goroutines that answer queries
	queries  sync.Map                  // by number, the context.CancelFunc of each running query
}

// Drain implements transport.TunnelEnd.
func (c *serverConn) Drain(write func(frame []byte) error) { c.out.Drain(write) }

// Receive implements transport.TunnelEnd.
func (c *serverConn) Receive(body []byte) error { return eachMessage(body, c.serve) }

// Closed implements transport.TunnelEnd.
func (c *serverConn) Closed() {
	for _, s := range c.sessions {
		s.end()
	}
	c.running.Wait()
}

// serve handles one message of a proxy. It does not block, and does not keep the payload.
func (c *serverConn) serve(m message) error {
	in := wire.NewReader(m.payload)
	switch s := c.sessions[m.groupID]; m.verb {
	case verbOpen, verbClose:
		if s != nil {
			delete(c.sessions, m.groupID)
			s.end()
		}
		if m.verb == verbOpen {
			c.openSession(m, &in)
		}
	case verbBatch:
		if !raftentry.Relayable(m.payload) {
			return transport.ErrBadFrame
		}
		if s != nil && !s.ended.Load() {
			server := s.server
			server.mu.Lock()
			defer server.mu.Unlock()
			if server.held {
				server.waiting = append(server.waiting, slices.Clone(m.payload))
			} else {
				server.log.ProposeForProxy(m.payload)
			}
		}
	case verbCommand:
		if o := c.pool.owner(m.groupID); o != nil {
			o.receive(c, m, &in)
		}
	case verbAsk, verbCatchUp:
		seen, query := in.Uvarint(), slices.Clone(in.Rest())
		ctx, cancel := context.WithCancel(c.out.ctx)
		c.queries.Store(m.number, cancel)
		c.running.Go(func() { // ends with ctx; Closed waits for it
			defer c.queries.Delete(m.number)
			defer cancel()
			if o := c.pool.owner(m.groupID); o != nil {
				o.answer(ctx, c, m, query)
			} else {
				c.answer(ctx, c.env.Server(m.groupID), m, seen, query)
			}
		})
	case verbForget:
		if cancel, ok := c.queries.Load(m.number); ok {
			cancel.(context.CancelFunc)() //nolint:errcheck // nothing else is stored
		}
	}
	return in.Err()
}

func (c *serverConn) openSession(m message, in *wire.Reader) {
	s := &serverSession{
		server: c.env.Server(m.groupID), conn: c, number: m.number,
		machineSession: uint32(in.Uvarint()), stream: in.Uvarint(), answered: in.Uvarint(), seen: in.Uvarint(),
	}
	incarnation := in.Uvarint()
	if s.server == nil || m.groupID == 1 || !c.env.Cluster.Placed() || incarnation != c.env.Cluster.GroupLayout(m.groupID).Incarnation() {
		c.out.send(verbEnded, m.groupID, m.number, nil, nil)
		return
	}
	c.sessions[m.groupID] = s
	server := s.server
	server.mu.Lock()
	server.sessions = append(server.sessions, s)
	server.mu.Unlock()
	s.wake()
}

// answer answers a query, once the replica has applied as many commands as the proxy has seen. server is nil if this node is no host of the
// group.
func (c *serverConn) answer(ctx context.Context, server *Server, m message, seen uint64, query []byte) {
	// Taking the lock waits for a running Update, so the count includes every command whose effect the query may have seen.
	applied := func() uint64 {
		server.replica.Lock()
		defer server.replica.Unlock()
		return server.replica.CommandsLocked()
	}
	err, answer := logapi.ErrMoved, []byte(nil)
	for server != nil && !server.log.Proxied() {
		if applied() < seen {
			if server.env.Stopper.SleepContext(ctx, server.env.Timing.RTT/5) == nil {
				continue
			}
		} else if m.verb == verbCatchUp {
			err = server.log.CatchUp(ctx)
		} else {
			answer, err = server.log.Sharer().Answer(ctx, query)
		}
		break
	}
	commands := uint64(0)
	if err == nil {
		commands = applied()
	} else if m.verb == verbAsk {
		answer, err = c.answerPinned(ctx, m.groupID, query)
	}
	c.sendAnswer(ctx, m, commands, answer, err)
}

// sendAnswer sends the outcome of the query m, unless that was cancelled.
func (c *serverConn) sendAnswer(ctx context.Context, m message, commands uint64, answer []byte, err error) {
	c.out.awaitRoom()
	if ctx.Err() != nil {
		return
	}
	if err != nil {
		c.out.send(verbNoAnswer, m.groupID, m.number, nil, nil)
	} else {
		c.out.send(verbAnswer, m.groupID, m.number, wire.AppendUvarints(nil, commands), answer)
	}
}

// answerPinned answers a query that the node can still answer after its replica has moved away, which is one of a backup.
func (c *serverConn) answerPinned(ctx context.Context, groupID uint64, query []byte) ([]byte, error) {
	if client := c.env.Client(groupID); client != nil {
		return client.log.Sharer().AnswerPinned(ctx, query)
	}
	return nil, logapi.ErrMoved
}
