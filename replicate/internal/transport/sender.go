package transport

import (
	"context"
	"slices"
	"time"

	"github.com/lni/dragonboat/v4/raftio"
	pb "github.com/lni/dragonboat/v4/raftpb"

	"github.com/boursemq/bourse/replicate/internal/peers"
)

// maxDialRTT is the longest backoff between two attempts of a sender to connect, in RTT.
const maxDialRTT = 5

// sender sends messages to one node, over one connection after the other. One goroutine uses it.
type sender struct {
	t          *Transport
	ctx        context.Context
	to         *remote
	conn       *outbound // nil if there is none
	replicas   []uint64  // the node's replica ids to which messages were sent
	recoveries uint64    // remote.recoveries at the last attempt to connect
	dials      int       // recent attempts to connect
	dialAt     time.Time // no further attempt before
	warnAt     time.Time // no further log record before
	merger     merger    // of conn
	broken     bool      // the last connection has ended, perhaps with messages on it
}

// GetConnection implements raftio.ITransport.
func (t *Transport) GetConnection(ctx context.Context, address string) (raftio.IConnection, error) {
	r, err := t.remoteAt(t.env.Cluster.RaftAddresses(), address)
	if err != nil {
		return nil, err
	}
	return &sender{t: t, ctx: ctx, to: r}, nil
}

// SendMessageBatch implements raftio.IConnection. It drops what it cannot send, and Raft sends that again. It never returns an error,
// because Dragonboat would then back off from the node even if the node is back.
func (s *sender) SendMessageBatch(batch pb.MessageBatch) error {
	if s.conn != nil {
		select {
		case <-s.conn.scope.ctx.Done():
			s.broken = true
			s.Close()
		case <-s.conn.ended:
			s.lost(s.conn.endErr)
		default:
			s.leaveRelay()
		}
	}
	if !s.t.Flows(s.to.node) {
		return nil
	}
	for i := range batch.Requests {
		if to := batch.Requests[i].To; !slices.Contains(s.replicas, to) {
			s.replicas = append(s.replicas, to)
			s.Close() // the node was replaced, and the connection may lead to its old machine
		}
	}
	var err error
	flows := s.conn != nil
	if !flows {
		err = s.redial()
		flows = s.conn != nil && s.t.Flows(s.to.node) // the hello may have changed that
	}
	if flows {
		now := time.Now()
		batch.Requests = s.merger.merge(batch.Requests, now, s.t.env.Timing.RTT/2)
		if len(batch.Requests) == 0 {
			return nil
		}
		s.t.env.Followers.Sent(batch.Requests, now)
		kind := s.t.elider.sent(batch.Requests)
		err = write(s.conn.conn, s.conn.out.encode(kind, &batch, batch.SizeUpperLimit()))
	}
	if err != nil {
		s.lost(err)
	}
	return nil
}

// leaveRelay closes a relayed connection if the direct path works again. It first waits until the messages on it have arrived.
func (s *sender) leaveRelay() {
	if s.conn.scope.via == 0 || s.t.env.Peers.View(s.to.node).Via != 0 {
		return
	}
	if write(s.conn.conn, closeFrame) == nil {
		select {
		case <-s.conn.ended:
		case <-time.After(s.t.env.Timing.Election() / 2): // the heartbeats of all groups wait meanwhile
		}
	}
	s.Close()
}

// redial opens a connection, unless the backoff is still running. It leaves a silent member to pingLoop, so that no messages pile up behind
// a dial that hangs.
func (s *sender) redial() (err error) {
	if recoveries := s.to.recoveries.Load(); recoveries != s.recoveries || time.Since(s.dialAt) > dialTimeout {
		s.recoveries = recoveries
		s.dials = 0
		s.dialAt = time.Time{}
	}
	if time.Now().Before(s.dialAt) || s.t.env.Peers.View(s.to.node).Contact == peers.Silent {
		return nil
	}
	s.conn, err = s.t.dial(s.ctx, s.to, endsAfterFailure)
	s.dials = min(s.dials+1, maxDialRTT)
	s.dialAt = time.Now().Add(time.Duration(s.dials) * s.t.env.Timing.RTT)
	if err == nil && s.broken && s.t.env.Reconnected != nil {
		s.broken = false
		s.t.env.Reconnected(s.to.node)
	}
	return err
}

func (s *sender) lost(why error) {
	s.broken = true
	s.Close()
	if now := time.Now(); s.ctx.Err() == nil && !now.Before(s.warnAt) {
		s.warnAt = now.Add(warnInterval)
		// Each restart of that node causes this. A node that stays away is the problem "unreachable".
		s.t.env.Logger.Debug("the connection to another node has failed", "address", s.t.env.Peers.View(s.to.node).Address, "err", why)
	}
}

// Close implements raftio.IConnection.
func (s *sender) Close() {
	if s.conn != nil {
		s.conn.hangUp()
		s.conn = nil
		s.merger = merger{}
	}
}
