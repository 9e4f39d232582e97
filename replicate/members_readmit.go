package replicate

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/replicate/internal/membership"
)

// admission is a running call of admit.
type admission struct {
	cancel context.CancelFunc
	ended  chan struct{}
}

// beginAdmission ends an earlier admission of the node. Its applicant may have vanished without closing the connection, and it would put
// that replica in the place of the new one.
func (a *admitter) beginAdmission(ctx context.Context, node uint64) (_ context.Context, end func()) {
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

// admit puts a new replica of a node in the place of the old one, in all groups. It sets other.joined.
func (a *admitter) admit(ctx context.Context, other *owner) error {
	first := a.env.Groups.logOf(1)
	if first == nil || !a.admits() || !a.env.Stopper.BeginCall() {
		return errors.New("its broker is not open, or the cluster has not started the feature any_node yet")
	}
	defer a.env.Stopper.EndCall()
	ctx, end := a.beginAdmission(ctx, other.node)
	defer end()
	if err := a.env.Identity.vacant(other.node); err != nil {
		return err
	}
	if a.env.Cluster.table() != nil {
		return a.renewMember(ctx, other)
	}
	if err := a.swap(ctx, 1, other); err != nil {
		return err
	}
	if c, ok := first.stateMachine().(engine.Catalogue); ok {
		other.joined = c.Shards()
	}
	for _, l := range a.env.Groups.openLogs() {
		other.joined = append(other.joined, l.id())
	}
	slices.Sort(other.joined)
	other.joined = slices.Compact(other.joined)
	errs := make([]error, len(other.joined))
	var swaps sync.WaitGroup
	for i, groupID := range other.joined {
		swaps.Go(func() { errs[i] = a.swap(ctx, groupID, other) })
	}
	swaps.Wait()
	err := cmp.Or(errs...)
	if err == nil {
		a.env.Logger.Info("a node was replaced", "node", other.node, "replica", other.replica)
	}
	return err
}

// renewMember is admit in a cluster with a member table. The leader of the metadata group then changes the Raft groups.
func (a *admitter) renewMember(ctx context.Context, other *owner) error {
	table, err := a.env.Tables.changeTable(ctx, func(table *membership.Table) (*membership.Table, error) {
		a.env.Identity.retire(other.node) // a majority is there, so the change begins
		return table.Renew(other.node, other.replica)
	})
	if err == nil {
		m, _ := table.Member(other.node)
		*other = ownerIn(m)
	}
	return err
}

// swap is admit for one group. When it returns nil, the replica here has applied all up to the change.
func (a *admitter) swap(ctx context.Context, groupID uint64, other *owner) error {
	for {
		done, err := a.swapStep(ctx, groupID, other)
		if done {
			return nil
		}
		if err == nil {
			continue
		}
		if errors.Is(err, errOvertaken) {
			return err
		}
		select {
		case <-time.After(a.env.Timing.RTT):
		case <-a.env.Stopper.done():
			return bourse.ErrClosed
		case <-ctx.Done():
			return fmt.Errorf("shard %d: %w", groupID, err)
		}
	}
}

func (a *admitter) swapStep(ctx context.Context, groupID uint64, other *owner) (done bool, _ error) {
	ctx, cancel := context.WithTimeout(ctx, a.env.Timing.timeout())
	defer cancel()
	m, err := a.env.Host.nodeHost().SyncGetShardMembership(ctx, groupID)
	err = cmp.Or(err, ctx.Err())
	if err != nil {
		return false, err
	}
	if _, removed := m.Removed[other.replica]; removed {
		return false, errOvertaken
	}
	if groupID == 1 { // a majority is there, so the change begins
		a.env.Identity.retire(other.node)
	}
	for id := range m.Nodes {
		if id == other.replica {
			return true, nil
		} else if a.env.Cluster.nodeOf(id) == other.node {
			return false, a.env.Host.nodeHost().SyncRequestDeleteReplica(ctx, groupID, id, m.ConfigChangeID)
		}
	}
	return false, a.env.Host.nodeHost().SyncRequestAddReplica(ctx, groupID, other.replica, a.env.Cluster.libraryAddresses()[other.node], m.ConfigChangeID)
}
