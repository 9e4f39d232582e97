package replicate

import (
	"context"
	"slices"
	"time"

	"github.com/lni/dragonboat/v4/raftio"
	pb "github.com/lni/dragonboat/v4/raftpb"
)

// mostDialRTT is the longest backoff between two attempts of a link to connect.
const mostDialRTT = 5

// link sends messages to one node, over one line after the other. One goroutine uses it.
type link struct {
	t        *transport
	ctx      context.Context
	to       *remote
	line     *line     // nil: there is none
	replicas []uint64  // the ids that the node was sent messages under
	returns  uint64    // remote.returns at the last attempt to connect
	dials    int       // recent attempts to connect
	dialAt   time.Time // no further attempt before
	warnAt   time.Time // no further log record before
}

// GetConnection implements raftio.ITransport.
func (t *transport) GetConnection(ctx context.Context, address string) (raftio.IConnection, error) {
	r, err := t.remoteAt(t.env.Cluster.libraryAddresses(), address)
	if err != nil {
		return nil, err
	}
	return &link{t: t, ctx: ctx, to: r}, nil
}

// SendMessageBatch implements raftio.IConnection. What cannot be sent is dropped, and Raft repeats it. There is never an error, after which
// the library would shun the node even if it is back.
func (k *link) SendMessageBatch(batch pb.MessageBatch) error {
	if k.line != nil {
		select {
		case <-k.line.tie.ctx.Done():
			k.Close()
		case <-k.line.ended:
			k.lost(k.line.why)
		default:
		}
	}
	if !k.t.flows(k.to.node) {
		return nil
	}
	for i := range batch.Requests {
		if to := batch.Requests[i].To; !slices.Contains(k.replicas, to) {
			k.replicas = append(k.replicas, to)
			k.Close() // the node was replaced, and the line may lead to its old machine
		}
	}
	var err error
	if k.line == nil {
		err = k.redial()
	}
	if k.line != nil && k.t.flows(k.to.node) { // the hello may have changed that
		k.t.env.Followers.sent(batch.Requests, time.Now())
		kind := k.t.echoes.sent(batch.Requests)
		batch.SourceAddress = k.t.env.Cluster.libraryAddresses()[k.t.env.NodeID] // which an earlier release compares with its Members
		err = write(k.line.conn, k.line.out.encode(kind, &batch, batch.SizeUpperLimit()))
	}
	if err != nil {
		k.lost(err)
	}
	return nil
}

// redial opens a line, unless it is too early. A member that is silent is left to keepContact, so that no messages pile up behind a dial.
func (k *link) redial() (err error) {
	if returns := k.to.returns.Load(); returns != k.returns || time.Since(k.dialAt) > dialLimit {
		k.returns = returns
		k.dials = 0
		k.dialAt = time.Time{}
	}
	if time.Now().Before(k.dialAt) || k.t.env.Peers.view(k.to.node).contact == contactSilent {
		return nil
	}
	k.line, err = k.t.dial(k.ctx, k.to)
	k.dials = min(k.dials+1, mostDialRTT)
	k.dialAt = time.Now().Add(time.Duration(k.dials) * k.t.env.Timing.RTT)
	return err
}

func (k *link) lost(why error) {
	k.Close()
	if now := time.Now(); k.ctx.Err() == nil && !now.Before(k.warnAt) {
		k.warnAt = now.Add(warnPause)
		k.t.env.Logger.Warn("the connection to another node has failed", "address", k.t.env.Peers.view(k.to.node).address, "err", why)
	}
}

// Close implements raftio.IConnection.
func (k *link) Close() {
	if k.line != nil {
		k.line.hangUp()
		k.line = nil
	}
}
