package client

import (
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

func (c *Client) Topology() (*topology.Topology, model.SessionID) {
	known := c.known()
	u, _ := queryBriefly(c, protocol.Topology, protocol.TopologyQuery{Have: known.version})
	if u.Encoded != nil {
		t, err := topology.Decode(u.Encoded)
		if err != nil {
			c.Log.Error("the server's declarations cannot be read; upgrade this client", "err", errtext.Unnamed(err.Error()))
			return known.Topology, ownSession
		}
		known = &knownTopology{t, u.Version}
		c.topology.last.Store(known)
	}
	if len(u.Own) > 0 {
		return known.OwnedBy(ownSession, u.Own), ownSession
	}
	return known.Topology, ownSession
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
