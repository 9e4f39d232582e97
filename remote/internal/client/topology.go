package client

import (
	"context"
	"sync/atomic"

	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/errtext"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/topology"
	"github.com/boursemq/bourse/remote/internal/protocol"
)

// topologyCache holds the topology that a server last sent. It is fetched on demand, since pushing it would send the whole topology to
// every client on every change.
type topologyCache struct {
	last  atomic.Pointer[knownTopology]
	stale atomic.Bool // a consumer was told of a change
}

type knownTopology struct {
	*topology.Topology
	version string
}

// ownSession is the owner of this client's exclusive queues in its copy of the topology.
const ownSession = ^model.SessionID(0)

func (*Client) Session() model.SessionID { return ownSession }

var errUnreadableTopology = errtext.Errorf("%w: %w", protocol.ErrUnsupported, backend.ErrUnreadableTopology)

func (c *Client) Topology(ctx context.Context) (*topology.Topology, error) {
	return c.fetchTopology(ctx, protocol.TopologyQuery{})
}

func (c *Client) CurrentTopology(ctx context.Context) (*topology.Topology, error) {
	return c.fetchTopology(ctx, protocol.TopologyQuery{Current: true})
}

func (c *Client) fetchTopology(ctx context.Context, q protocol.TopologyQuery) (*topology.Topology, error) {
	known := c.known()
	q.Have = known.version
	u, err := query(ctx, c, protocol.Topology, q)
	if err != nil {
		return nil, err
	}
	if u.Encoded != nil {
		t, err := topology.Decode(u.Encoded)
		if err != nil {
			return nil, errtext.Errorf("%w: %w", errUnreadableTopology, err)
		}
		known = &knownTopology{t, u.Version}
		c.topology.last.Store(known)
	}
	if len(u.Own) > 0 {
		return known.OwnedBy(ownSession, u.Own), nil
	}
	return known.Topology, nil
}

func (c *Client) known() *knownTopology {
	if c.topology.last.Load() == nil {
		c.topology.last.CompareAndSwap(nil, &knownTopology{Topology: topology.New(topology.Limits{})})
	}
	return c.topology.last.Load()
}

func (c *Client) Known() *topology.Topology {
	if c.topology.stale.Load() && c.topology.stale.Swap(false) {
		go backend.LatestTopology(c, c.Log) // ends within briefQueryTimeout
	}
	return c.known().Topology
}
