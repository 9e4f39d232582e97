package transport

import (
	"context"
	"slices"
	"time"

	"github.com/lni/dragonboat/v4/raftio"
	pb "github.com/lni/dragonboat/v4/raftpb"

	"github.com/boursemq/bourse/replicate/internal/peers"
)

// maxDialRTT is the longest backoff between two attempts of a sender to connect.
const maxDialRTT = 5

// sender sends messages to one node, over one connection after the other. One goroutine uses it.
type sender struct {
	t        *Transport
	ctx      context.Context
	to       *remote
	conn     *outbound // nil: there is none
	replicas []uint64  // the ids that the node was sent messages under
	returns  uint64    // remote.returns at the last attempt to connect
	dials    int       // recent attempts to connect
	dialAt   time.Time // no further attempt before
	warnAt   time.Time // no further log record before
}

// GetConnection implements raftio.ITransport.
func (t *Transport) GetConnection(ctx context.Context, address string) (raftio.IConnection, error) {
	r, err := t.remoteAt(t.env.Cluster.RaftAddresses(), address)
	if err != nil {
		return nil, err
	}
	return &sender{t: t, ctx: ctx, to: r}, nil
}

// SendMessageBatch implements raftio.IConnection. What cannot be sent is dropped, and Raft repeats it. There is never an error, after which
// Dragonboat would shun the node even if it is back.
func (k *sender) SendMessageBatch(batch pb.MessageBatch) error {
	if k.conn != nil {
		select {
		case <-k.conn.scope.ctx.Done():
			k.Close()
		case <-k.conn.ended:
			k.lost(k.conn.why)
		default:
		}
	}
	if !k.t.Flows(k.to.node) {
		return nil
	}
	for i := range batch.Requests {
		if to := batch.Requests[i].To; !slices.Contains(k.replicas, to) {
			k.replicas = append(k.replicas, to)
			k.Close() // the node was replaced, and the connection may lead to its old machine
		}
	}
	var err error
	if k.conn == nil {
		err = k.redial()
	}
	if k.conn != nil && k.t.Flows(k.to.node) { // the hello may have changed that
		k.t.env.Followers.Sent(batch.Requests, time.Now())
		kind := k.t.elider.sent(batch.Requests)
		batch.SourceAddress = k.t.env.Cluster.RaftAddresses()[k.t.env.NodeID] // which an earlier release compares with its Members
		err = write(k.conn.conn, k.conn.out.encode(kind, &batch, batch.SizeUpperLimit()))
	}
	if err != nil {
		k.lost(err)
	}
	return nil
}

// redial opens a connection, unless it is too early. A member that is silent is left to pingLoop, so that no messages pile up behind a
// dial.
func (k *sender) redial() (err error) {
	if returns := k.to.returns.Load(); returns != k.returns || time.Since(k.dialAt) > dialLimit {
		k.returns = returns
		k.dials = 0
		k.dialAt = time.Time{}
	}
	if time.Now().Before(k.dialAt) || k.t.env.Peers.View(k.to.node).Contact == peers.Silent {
		return nil
	}
	k.conn, err = k.t.dial(k.ctx, k.to)
	k.dials = min(k.dials+1, maxDialRTT)
	k.dialAt = time.Now().Add(time.Duration(k.dials) * k.t.env.Timing.RTT)
	return err
}

func (k *sender) lost(why error) {
	k.Close()
	if now := time.Now(); k.ctx.Err() == nil && !now.Before(k.warnAt) {
		k.warnAt = now.Add(warnPause)
		k.t.env.Logger.Warn("the connection to another node has failed", "address", k.t.env.Peers.View(k.to.node).Address, "err", why)
	}
}

// Close implements raftio.IConnection.
func (k *sender) Close() {
	if k.conn != nil {
		k.conn.hangUp()
		k.conn = nil
	}
}
