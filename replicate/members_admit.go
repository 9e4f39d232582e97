package replicate

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"

	"github.com/boursemq/bourse/replicate/internal/membership"
)

// admitter serves the requests of nodes that want into the cluster: new nodes, and members that have lost their data. Its methods may be
// called concurrently.
type admitter struct {
	env admitterEnv

	mu         sync.Mutex            // guards admissions; leaf
	admissions map[uint64]*admission // by node, the last one
}

// admitterEnv is what an admitter needs from its node.
type admitterEnv struct {
	Timing    timings
	Logger    *slog.Logger
	Cluster   *clusterMap
	Stopper   *stopper
	Transport *transport
	Identity  *roster
	Host      *raftHost
	Groups    *registry
	Tables    *tables
}

// newAdmitter returns the admitter of a node.
func newAdmitter(env admitterEnv) *admitter {
	return &admitter{env: env, admissions: map[uint64]*admission{}}
}

// admits reports whether this node can give other members new replicas. Until the groups are shared, some member may run a release that
// knows no replica ids other than node ids.
func (a *admitter) admits() bool { return a.env.Host.running() && a.env.Groups.isShared() }

// serveCall admits a new node, or waits until this node's replica of a group has caught up, as the call asks.
func (a *admitter) serveCall(ctx context.Context, c call) error {
	switch {
	case c.Apply != 0:
		return a.admitNew(ctx, c)
	case c.CatchUp != 0:
		if l := a.env.Groups.logOf(c.CatchUp); l == nil || !a.env.Host.running() || !l.reads(ctx) {
			return errors.New("it has not caught up")
		} else if l.proxied() { // as a voter it may have to lead at once
			for l.settle(); l.proxied(); {
				if err := a.env.Stopper.pauseFor(ctx, a.env.Timing.RTT/10); err != nil {
					return err
				}
			}
		}
	}
	return nil
}

// admitNew makes an empty node a spare.
func (a *admitter) admitNew(ctx context.Context, c call) error {
	if table := a.env.Cluster.table(); table == nil || table.Cluster != c.Apply || c.Node == 0 || c.Node >= 1<<32 {
		return errors.New("it is in another cluster now")
	}
	r, err := a.env.Transport.call(ctx, c.Address, call{})
	if err == nil && r.Node != c.Node {
		err = fmt.Errorf("node %d answers there", r.Node)
	}
	if err != nil {
		return fmt.Errorf("it cannot reach the new node at %q (%w). Set Config.Advertise to the address at which the others reach the "+
			"new node", c.Address, err)
	}
	_, err = a.env.Tables.changeTable(ctx, func(table *membership.Table) (*membership.Table, error) { return table.Admit(c.Node, c.Address) })
	return err
}
