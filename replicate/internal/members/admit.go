package members

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"

	"github.com/boursemq/bourse/replicate/internal/clustermap"
	"github.com/boursemq/bourse/replicate/internal/fencing"
	"github.com/boursemq/bourse/replicate/internal/group"
	"github.com/boursemq/bourse/replicate/internal/membership"
	"github.com/boursemq/bourse/replicate/internal/rafthost"
	"github.com/boursemq/bourse/replicate/internal/stopper"
	"github.com/boursemq/bourse/replicate/internal/timing"
	"github.com/boursemq/bourse/replicate/internal/transport"
)

// Admitter serves the requests of nodes that ask to be admitted to the cluster: new nodes, and members that have lost their data. Its
// methods may be called concurrently.
type Admitter struct {
	env AdmitterEnv

	mu         sync.Mutex            // guards admissions; leaf
	admissions map[uint64]*admission // the latest admission of each node
}

// AdmitterEnv is what an admitter needs from its node.
type AdmitterEnv struct {
	Timing    timing.Timeouts
	Logger    *slog.Logger
	Cluster   *clustermap.Map
	Stopper   *stopper.Stopper
	Transport *transport.Transport
	Identity  *fencing.Tracker
	Host      *rafthost.Host
	Groups    *group.Registry
	Tables    *Tables

	// Statuses returns the status of all members.
	Statuses func() membership.Statuses
}

// NewAdmitter returns the admitter of a node.
func NewAdmitter(env AdmitterEnv) *Admitter {
	return &Admitter{env: env, admissions: map[uint64]*admission{}}
}

// Admits reports whether this node can give other members new replicas. It cannot before Node.Share, which its broker calls.
func (a *Admitter) Admits() bool { return a.env.Host.Running() && a.env.Groups.IsShared() }

// ServeCall admits a new node, or waits until this node's replica of a group has caught up, as the call asks.
func (a *Admitter) ServeCall(ctx context.Context, c transport.Call) error {
	switch {
	case c.Apply != 0:
		return a.admitNew(ctx, c)
	case c.CatchUp != 0:
		l := a.env.Groups.Hosted(c.CatchUp)
		if l == nil || !a.env.Host.Running() || !l.VerifyCaughtUp(ctx, a.env.Timing.Request()) {
			return errors.New("it has not caught up")
		}
		// Once the replica votes it may have to lead at once, so the node must stop using a proxy first.
		if l.Proxied() {
			l.RequestTakeover()
			for l.Proxied() {
				if err := a.env.Stopper.SleepContext(ctx, a.env.Timing.RTT/10); err != nil {
					return err
				}
			}
		}
	}
	return nil
}

// admitNew adds an empty node to the table as a spare, after checking that the node is reachable at the address that it advertises.
func (a *Admitter) admitNew(ctx context.Context, c transport.Call) error {
	if table := a.env.Cluster.Table(); table == nil || table.Cluster != c.Apply || c.Node == 0 || c.Node >= 1<<32 {
		return errors.New("it is in another cluster now")
	}
	r, err := a.env.Transport.Call(ctx, c.Address, transport.Call{})
	if err == nil && r.Node != c.Node {
		err = fmt.Errorf("node %s answers there", a.env.Cluster.Name(r.Node))
	}
	if err != nil {
		return fmt.Errorf("it cannot reach the new node at %q (%w). Set Config.Advertise to the address at which the others reach the "+
			"new node", c.Address, err)
	}
	table, err := a.env.Tables.Change(ctx, func(table *membership.Table) (*membership.Table, error) { return a.admit(table, c) })
	if err != nil {
		return err
	}
	if _, admitted := table.Member(c.Node); !admitted {
		return errMakingRoom
	}
	return nil
}
