package replicate

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/replicate/internal/layout"
	"github.com/boursemq/bourse/replicate/internal/membership"
)

// # Placement
//
// A cluster is placed if its table has Replicas. Each Raft group of queues is then stored on some of the nodes, its hosts, which the layout
// names. Any other node is a guest of the group, see guest.go. This file answers questions about the layout. placeplan.go changes it, and
// seats.go and mover.go follow it.

var _ engine.Placer = (*Node)(nil)

// placing is the state of a node about the layout.
type placing struct {
	wake chan struct{} // fixed; capacity 1; makes watchSeats look

	// These are set before the start.
	moreGroups bool                       // Config.Groups was not set, so it grows with the cluster
	distort    func(*layout.Sight)        // by tests; changes what the planner sees
	stepping   func(step membership.Step) // by tests; is called before each step of a move

	layout   atomic.Pointer[layout.Layout]       // as far as the metadata group is applied here
	leaders  atomic.Pointer[map[uint64]ledGroup] // by group, what its leader has said last; never modified
	report   atomic.Pointer[[]ledGroup]          // for hellos; never modified
	due      atomic.Bool                         // the leader of the metadata group should plan now
	replicas sync.Map                            // by group: the id of this node's replica, if package layout has issued it

	told news // owned by watchSeats

	mu      sync.Mutex    // guards changed; leaf
	changed chan struct{} // closed when the layout changes; nil: nobody waits
}

// placed reports whether the cluster stores each group on some of its nodes.
func (n *Node) placed() bool {
	table := n.transport.table()
	return table != nil && table.Replicas != 0
}

// groupLayout returns the seats of a group; nil: it has none yet, or the members of the table have them all.
func (n *Node) groupLayout(shard uint64) *layout.Group { return n.placing.layout.Load().Group(shard) }

// laidOut is called with each new layout.
func (n *Node) laidOut(l *layout.Layout) {
	p := &n.placing
	p.layout.Store(l)
	p.due.Store(true)
	signal(p.wake)
	signal(n.changes.wake)
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.changed != nil {
		close(p.changed)
		p.changed = nil
	}
}

// changeLayout applies a batchLayout. The machine has applied all commands before it.
func (r *replica) changeLayout(payload []byte) (verdict uint64) {
	var change layout.Change
	if json.Unmarshal(payload[batchHeader:], &change) != nil {
		return verdictStale
	}
	next := r.position.layout.After(change, func() []engine.Need { return needsOf(r.machine) })
	if next == nil {
		return verdictStale
	}
	r.position.layout = next
	r.laidOut(next)
	return verdictApplied
}

func needsOf(m bourse.Machine) []engine.Need {
	if needer, ok := m.(engine.Needer); ok {
		return needer.Needs()
	}
	return nil
}

// needs returns what the queues ask of their groups, as far as the metadata group is applied here.
func (n *Node) needs() []engine.Need {
	if first := n.logOf(1); first != nil {
		return needsOf(first.replica.machine)
	}
	return nil
}

// proposeLayout reports whether some of a change is known to have been applied.
func (n *Node) proposeLayout(ctx context.Context, change layout.Change) bool {
	text, _ := json.Marshal(change) // it has only strings and numbers
	return n.proposeOnce(ctx, 1, append(bareBatch(batchLayout), text...))
}

// votersIn returns the nodes that vote in a group. The caller must not change the map.
func (n *Node) votersIn(shard uint64) map[uint64]string {
	g := n.groupLayout(shard)
	if g == nil {
		return n.voters()
	}
	voters := make(map[uint64]string, len(g.Seats))
	for _, s := range g.Seats {
		voters[s.Node] = ""
	}
	return voters
}

func (n *Node) votesIn(shard, node uint64) bool {
	if g := n.groupLayout(shard); g != nil {
		return slices.ContainsFunc(g.Seats, func(s layout.Seat) bool { return s.Node == node })
	}
	return n.isVoter(node)
}

// otherVotersIn is others for the voters of a group.
func (n *Node) otherVotersIn(shard uint64) []uint64 {
	return slices.DeleteFunc(n.others(), func(node uint64) bool { return !n.votesIn(shard, node) })
}

// replicasIn counts the nodes that apply the log of a group. The target of a move is one, since a handover must wait for its answer.
func (n *Node) replicasIn(shard uint64) int {
	if g := n.groupLayout(shard); g != nil {
		return len(g.Occupied())
	}
	return len(n.members())
}

// mayBeUp reports whether a member is this node, exchanges Raft messages with it, or was not tried yet.
func (n *Node) mayBeUp(node uint64) bool {
	if node == n.cfg.NodeID {
		return true
	}
	v := n.transport.peers.view(node)
	return v.exchanges() || v.contact == contactNone
}

// stalled reports whether too few hosts of a group are up for a majority.
func (n *Node) stalled(shard uint64) bool {
	g, table := n.groupLayout(shard), n.transport.table()
	return g != nil && table != nil && !g.HasMajority(table, n.mayBeUp)
}

// stalledAlone reports whether a group is stalled while the voters have a majority. Without one, all calls wait.
func (n *Node) stalledAlone(shard uint64) bool {
	if !n.stalled(shard) {
		return false
	}
	up := 0
	for node := range n.voters() {
		if n.mayBeUp(node) {
			up++
		}
	}
	return 2*up > len(n.voters())
}

// Replicas implements engine.Placer. Only brokers call it.
func (n *Node) Replicas() (usual, most int) {
	table := n.transport.table()
	if table == nil {
		return 0, len(n.members())
	}
	for _, m := range table.Members {
		if !m.Leaving && (table.Replicas != 0 || m.Role == membership.Voter) {
			most++
		}
	}
	return table.Replicas, most
}

// Hosts implements engine.Placer. Programs use QueueStats.Nodes.
func (n *Node) Hosts(shard uint64) (nodes []uint64, stalled bool) {
	if shard == 1 || !n.placed() {
		return nil, false
	}
	g := n.groupLayout(shard)
	if g == nil {
		return []uint64{}, false
	}
	for _, s := range g.Seats {
		nodes = append(nodes, s.Node)
	}
	return nodes, n.stalledAlone(shard)
}

// AwaitHosts implements engine.Placer. Only brokers call it.
func (n *Node) AwaitHosts(ctx context.Context, shard uint64, hosts int) error {
	for p := &n.placing; ; {
		p.mu.Lock()
		if p.changed == nil {
			p.changed = make(chan struct{})
		}
		changed := p.changed
		p.mu.Unlock()
		if g := n.groupLayout(shard); g != nil && g.Assured(n.transport.table()) >= hosts {
			return nil
		}
		p.due.Store(true)
		signal(n.changes.wake)
		select {
		case <-changed:
		case <-n.stop:
			return bourse.ErrClosed
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// Rebalance implements engine.Placer. Programs use Broker.Rebalance, which first makes sure that all members support it.
func (n *Node) Rebalance(ctx context.Context, replicas int) error {
	if !slices.Contains(replicaCounts, replicas) {
		return engine.Invalid("replicas", "%d is not 1, 3 or 5", replicas)
	}
	for {
		err := n.resize(ctx, 0, func(table *membership.Table) (*membership.Table, error) { return table.WithReplicas(replicas) })
		if !errors.Is(err, membership.ErrChanging) {
			return err
		}
		if why := n.pauseFor(ctx, n.cfg.RTT); why != nil {
			return fmt.Errorf("%w; try again when that is complete: %w", err, why)
		}
	}
}

// replicaCounts are the values of Queue.Replicas.
var replicaCounts = []int{1, 3, 5}

// PauseMoves implements engine.Placer. Programs use Broker.PauseMoves.
func (n *Node) PauseMoves(ctx context.Context, paused bool) error {
	if _, err := n.currentTable(ctx); errors.Is(err, errNoBroker) {
		return bourse.ErrClosed
	} else if err != nil {
		return err
	}
	if !n.placed() {
		return engine.Invalid("paused", "cannot be set, since every member stores every queue and no replica moves; see Broker.Rebalance")
	}
	for !n.proposeLayout(ctx, layout.Change{Paused: &paused}) {
		if err := n.pauseFor(ctx, n.cfg.RTT); err != nil {
			return fmt.Errorf("%w: %w: %w", bourse.ErrNoQuorum, bourse.ErrUnknownOutcome, err)
		}
	}
	return nil
}

// pauseFor is waits with a context. The error is ErrClosed or that of ctx.
func (n *Node) pauseFor(ctx context.Context, pause time.Duration) error {
	select {
	case <-time.After(pause):
		return nil
	case <-n.stop:
		return bourse.ErrClosed
	case <-ctx.Done():
		return ctx.Err()
	}
}
