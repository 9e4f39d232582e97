package members

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/replicate/internal/datadir"
	"github.com/boursemq/bourse/replicate/internal/membership"
	"github.com/boursemq/bourse/replicate/internal/transport"
)

// admission is a running call of Admit.
type admission struct {
	cancel context.CancelFunc
	ended  chan struct{}
}

// beginAdmission cancels an earlier admission of the same node, and waits for it to end. The process that asked for the earlier one may
// have vanished without closing its connection, and that admission would replace the new replica with its own.
func (a *Admitter) beginAdmission(ctx context.Context, node uint64) (_ context.Context, end func()) {
	this := &admission{ended: make(chan struct{})}
	ctx, this.cancel = context.WithCancel(ctx)
	a.mu.Lock()
	earlier := a.admissions[node]
	a.admissions[node] = this
	a.mu.Unlock()
	if earlier != nil {
		earlier.cancel()
		<-earlier.ended
	}
	return ctx, func() {
		this.cancel()
		close(this.ended)
	}
}

// Admit replaces the replica of a member that has lost its data with a new one, in all groups. It sets other.Joined to these groups.
func (a *Admitter) Admit(ctx context.Context, other *datadir.Owner) error {
	first := a.env.Groups.Hosted(1)
	if first == nil || !a.Admits() || !a.env.Stopper.BeginCall() {
		return errors.New("its broker is not open, or the cluster has not started the feature any_node yet")
	}
	defer a.env.Stopper.EndCall()
	ctx, end := a.beginAdmission(ctx, other.Node)
	defer end()
	if err := a.env.Identity.CheckVacant(other.Node); err != nil {
		return err
	}
	if a.env.Cluster.Table() != nil {
		return a.renewMember(ctx, other)
	}
	if err := a.replaceReplica(ctx, 1, other); err != nil {
		return err
	}
	other.Joined = first.Machine().Shards()
	for _, l := range a.env.Groups.AllHosted() {
		other.Joined = append(other.Joined, l.ID())
	}
	slices.Sort(other.Joined)
	other.Joined = slices.Compact(other.Joined)
	errs := make([]error, len(other.Joined))
	var swaps sync.WaitGroup
	for i, groupID := range other.Joined {
		swaps.Go(func() { errs[i] = a.replaceReplica(ctx, groupID, other) })
	}
	swaps.Wait()
	err := cmp.Or(errs...)
	if err == nil {
		a.env.Logger.Info("a node was replaced", "node", a.env.Cluster.Name(other.Node), "replica", other.Replica)
	}
	return err
}

// renewMember implements Admit in a cluster with a member table. It changes only the table; the coordinator then changes the Raft groups.
func (a *Admitter) renewMember(ctx context.Context, other *datadir.Owner) error {
	table, err := a.env.Tables.Change(ctx, func(table *membership.Table) (*membership.Table, error) {
		a.env.Identity.Retire(other.Node) // a majority has answered, so the replacement begins
		return table.Renew(other.Node, other.Replica)
	})
	if err == nil {
		m, _ := table.Member(other.Node)
		*other = datadir.OwnerIn(m)
	}
	return err
}

// replaceReplica implements Admit for one group of a cluster with fixed members. When it returns nil, this node's replica has applied the
// change.
func (a *Admitter) replaceReplica(ctx context.Context, groupID uint64, other *datadir.Owner) error {
	for {
		done, err := a.replaceReplicaStep(ctx, groupID, other)
		if done {
			return nil
		}
		if err == nil {
			continue
		}
		if errors.Is(err, transport.ErrOvertaken) {
			return err
		}
		select {
		case <-time.After(a.env.Timing.RTT):
		case <-a.env.Stopper.Done():
			return bourse.ErrClosed
		case <-ctx.Done():
			return fmt.Errorf("in Raft group %d: %w", groupID, err)
		}
	}
}

// replaceReplicaStep removes the old replica, or adds the new one if the old one is gone. done is true if the group has the new replica.
func (a *Admitter) replaceReplicaStep(ctx context.Context, groupID uint64, other *datadir.Owner) (done bool, _ error) {
	ctx, cancel := context.WithTimeout(ctx, a.env.Timing.Request())
	defer cancel()
	m, err := a.env.Host.NodeHost().SyncGetShardMembership(ctx, groupID)
	err = cmp.Or(err, ctx.Err())
	if err != nil {
		return false, err
	}
	if _, removed := m.Removed[other.Replica]; removed {
		return false, transport.ErrOvertaken
	}
	if groupID == 1 { // a majority has answered, so the replacement begins
		a.env.Identity.Retire(other.Node)
	}
	for id := range m.Nodes {
		if id == other.Replica {
			return true, nil
		} else if a.env.Cluster.NodeOf(id) == other.Node {
			return false, a.env.Host.NodeHost().SyncRequestDeleteReplica(ctx, groupID, id, m.ConfigChangeID)
		}
	}
	address := a.env.Cluster.RaftAddresses()[other.Node]
	return false, a.env.Host.NodeHost().SyncRequestAddReplica(ctx, groupID, other.Replica, address, m.ConfigChangeID)
}
