package client

import (
	"context"
	"errors"
	"sync/atomic"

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

// Topology returns the last known topology if it gets no current one.
func (c *Client) Topology() (*topology.Topology, model.SessionID) {
	ctx, cancel := c.Briefly(context.Background())
	defer cancel()
	t, _, err := c.AskTopology(ctx)
	if errors.Is(err, errUnreadableTopology) {
		c.Log.Error("the server's declarations cannot be read; upgrade this client", "err", errtext.Unnamed(err.Error()))
	}
	if err != nil {
		return c.known().Topology, ownSession
	}
	return t, ownSession
}

var errUnreadableTopology = errtext.Errorf("%w: this client cannot read the server's declarations; upgrade it", protocol.ErrUnsupported)

func (c *Client) AskTopology(ctx context.Context) (*topology.Topology, model.SessionID, error) {
	known := c.known()
	u, err := query(ctx, c, protocol.Topology, protocol.TopologyQuery{Have: known.version})
	if err != nil {
		return nil, 0, err
	}
	if u.Whole != nil {
		u.Encoded = u.Whole
	}
	if u.Tenants != nil {
		u.Encoded = u.Tenants
	}
	if u.Encoded != nil {
		t, err := topology.Decode(u.Encoded)
		if err != nil {
			return nil, 0, errtext.Errorf("%w: %w", errUnreadableTopology, err)
		}
		known = &knownTopology{t, u.Version}
		c.topology.last.Store(known)
	}
	if len(u.Own) > 0 {
		return known.OwnedBy(ownSession, u.Own), ownSession, nil
	}
	return known.Topology, ownSession, nil
}

func (c *Client) known() *knownTopology {
	if c.topology.last.Load() == nil {
		c.topology.last.CompareAndSwap(nil, &knownTopology{Topology: topology.New(topology.Limits{})})
	}
	return c.topology.last.Load()
}

func (c *Client) Known() *topology.Topology {
	if c.topology.stale.Load() && c.topology.stale.Swap(false) {
		go c.Topology() // ends within briefQueryTimeout
	}
	return c.known().Topology
}
