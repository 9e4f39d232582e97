package bourse

import (
	"cmp"
	"context"
	"time"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/backend"
)

// ClusterStats is one node's view of its cluster. It involves no network call, so a partitioned node reports what it last heard.
type ClusterStats struct {
	Node       uint64      // this node
	Leader     uint64      // leader of the metadata group, which also runs the schedules; 0: unknown
	Lag        uint64      // log entries (batches of commands) that this node has received but not applied, over all queues
	Leaderless int         // queues without a known leader
	Elections  uint64      // new leaders that this node has seen in its Raft groups since it started, transfers included
	Nodes      []NodeStats // nodes that have a session or lead a queue, sorted by Node
	Busiest    []QueueLoad // the ten queues with the highest Load, highest first; omits those with neither Load nor Lag

	Members  []engine.MemberStats // all members, including this node and those that are down, sorted by Node
	Problems []engine.Problem     // found by this node, or reported by the members that it can reach
	// Voters is the target number of voters; see Broker.SetVoters. It is 0 if the members are fixed, and before this
	// node has joined.
	Voters int
	// Replicas is the default of Queue.Replicas. It is 0 if every member stores every queue; see Broker.Rebalance.
	Replicas    int
	Moves       []engine.Move // the replicas that are being moved to other nodes
	MovesPaused bool          // by Broker.PauseMoves
	Stopped     []string      // the queues that take no calls because their Raft group has lost its majority, sorted
	// NeededBy lists the queues that would lose their majority if this node stopped now, sorted. Health.WhyNotSafe only counts their groups.
	NeededBy []string
	// MostReplicas is the highest Queue.Replicas of all queues. No removal may leave fewer nodes.
	MostReplicas int
}

// NodeName returns the text by which messages and views refer to a node, such as Leader or one of QueueStats.Nodes: the name of the member,
// or else the id.
func (c ClusterStats) NodeName(node uint64) string { return engine.NamesOf(c.Members).Of(node) }

// NodeStats is the state of one node of a cluster.
type NodeStats struct {
	Node    uint64
	Name    string        // as in engine.MemberStats
	Leads   int           // number of queues that it leads
	Load    float64       // total QueueLoad.Load of those queues
	Session uint32        // increases each time the node joins, after a start or a lost lease; 0: no session
	Lease   time.Duration // time until the session expires unless the node renews it
}

// QueueLoad is the load on one queue of a cluster.
type QueueLoad struct {
	Name   string
	Leader uint64  // as in QueueStats
	Load   float64 // commands per second, such as publishes and acks, averaged over a few seconds
	Lag    uint64  // its Raft group's share of ClusterStats.Lag
}

func clusterStatsOf(c *backend.ClusterStats) ClusterStats {
	return ClusterStats{
		Node: c.Node, Leader: c.Leader, Lag: c.Lag, Leaderless: c.Leaderless, Members: c.Members, Problems: c.Problems, Voters: c.Voters,
		Replicas: c.Replicas, Moves: c.Moves, MovesPaused: c.MovesPaused, Stopped: c.Stopped, NeededBy: c.NeededBy,
		MostReplicas: c.MostReplicas, Elections: c.Elections,
		Nodes:   convertEach(c.Nodes, func(n *backend.NodeStats) NodeStats { return NodeStats(*n) }),
		Busiest: convertEach(c.Busiest, func(q *backend.QueueLoad) QueueLoad { return QueueLoad(*q) }),
	}
}

// RemoveNode starts to remove a member from the cluster, whether it is running or permanently lost. node is a MemberStats.Node, and may be
// this node. RemoveNode returns nil once the request is durable; the removal then survives the crash of any node. The member's Change in
// ClusterStats.Members shows the progress, and the member disappears from that list when it is removed. A running node then shuts its
// broker down. A spare takes the place of a removed voter.
//
// Errors: ErrUnsafeChange if too few voters would be running afterwards, ErrNotFound if there is no such member, ErrNoQuorum, ErrClosed,
// or an *InvalidError for a single process and for a cluster with fixed members. After ErrUnknownOutcome, repeat the call.
func (b *Broker) RemoveNode(ctx context.Context, node uint64) error {
	if err := b.backend.RemoveNode(b.guard.Shield(ctx), node); err != nil {
		return errorf("remove node %s: %w", b.nodeName(ctx, node), err)
	}
	return nil
}

// CancelRemoval keeps a member that RemoveNode or a Leave of package replicate has begun to remove. The moves that drain the node stop, and
// a Leave that waits returns an error. A spare that has taken the node's vote meanwhile makes one voter too many, so one voter becomes a
// spare. CancelRemoval returns nil once that is durable, and also if the member is not being removed. It does not keep the cluster from
// replacing a member that stays down.
//
// A removal can be cancelled while the member's Stage is engine.StageLeaving, which lasts until it has neither replicas nor a needed vote.
//
// Errors: ErrRemovalFinal after that, and those of RemoveNode. After ErrUnknownOutcome, repeat the call.
func (b *Broker) CancelRemoval(ctx context.Context, node uint64) error {
	if err := b.backend.CancelRemoval(b.guard.Shield(ctx), node); err != nil {
		return errorf("cancel the removal of node %s: %w", b.nodeName(ctx, node), err)
	}
	return nil
}

// nodeName returns what an error calls a node. That is its id if the broker is in another process and does not answer.
func (b *Broker) nodeName(ctx context.Context, node uint64) string {
	stats, _ := b.StatsContext(ctx) // after an error it has no members
	return stats.Cluster.NodeName(node)
}

// SetVoters sets how many members of the cluster vote: 1, 3, 5 or 7. It returns nil once the number is durable. While voters are missing,
// spares are promoted as soon as they have caught up. Voters beyond the number become spares, one at a time, while they keep serving. To
// shrink a cluster, call SetVoters first and then RemoveNode.
//
// Errors: an *InvalidError for another number, for a single process and for a cluster with fixed members; ErrNoQuorum or ErrClosed. After
// ErrUnknownOutcome, repeat the call.
func (b *Broker) SetVoters(ctx context.Context, voters int) error {
	if err := b.backend.SetVoters(b.guard.Shield(ctx), voters); err != nil {
		return errorf("set the number of voters to %d: %w", voters, err)
	}
	return nil
}

// Rebalance makes a cluster store each queue on some of its nodes, and sets the default of Queue.Replicas: 1, 3 or 5. A cluster that stores
// every queue on every member then removes the surplus replicas and spreads the others, a few at a time. It cannot return to storing every
// queue everywhere. Rebalance returns nil once the setting is durable. ClusterStats.Moves shows the progress.
//
// Errors: an *InvalidError for another number, for a single process and for a cluster with fixed members; ErrNoQuorum or ErrClosed. After
// ErrUnknownOutcome, repeat the call.
func (b *Broker) Rebalance(ctx context.Context, replicas int) error {
	if err := b.backend.Rebalance(b.guard.Shield(ctx), replicas); err != nil {
		return errorf("rebalance to %d replicas: %w", replicas, err)
	}
	return nil
}

// PauseMoves stops or resumes the moves of replicas between nodes. Moves that have begun are completed. While moves are paused, lost
// replicas are not rebuilt either, and a node that stores queues cannot be removed. It returns nil once the setting is durable.
//
// Errors: an *InvalidError if every member stores every queue; ErrNoQuorum or ErrClosed. After ErrUnknownOutcome, repeat the call.
func (b *Broker) PauseMoves(ctx context.Context, paused bool) error {
	if err := b.backend.PauseMoves(b.guard.Shield(ctx), paused); err != nil {
		return errorf("pause or resume moves: %w", err)
	}
	return nil
}

// ReserveStop waits until this node may stop, and keeps other nodes from getting the same permission if a majority could not do without
// both. Call it before Shutdown, for example in a preStop hook. Nodes that wait are served in the order in which they asked.
//
// The reservation ends after opts.For, or when the node has restarted and caught up, or when it is removed. Calling ReserveStop again
// renews it. A node that is down counts as down in any case. A single process, a client of package remote and the only node of a cluster
// need no reservation; the result then says so.
//
// While the reservation lasts, removals, moves and the probe safe-to-stop of the other nodes count this node as down, and it is not
// promoted. The survivor of a revival gets no reservation while the revival runs and its replica is being copied.
//
// Errors: ErrNotSafeToStop with the reason when ctx ends, or with opts.NoWait; a call within the next two seconds keeps the node's place.
// Where waiting cannot help, the error comes at once: ErrUnsafeChange in a cluster of two, or when all running nodes are being stopped and
// the others are not expected back; ErrNoQuorum if the majority is lost already; ErrClosed; or an *InvalidError for opts, and for a cluster
// with fixed members.
func (b *Broker) ReserveStop(ctx context.Context, opts StopOptions) (StopReservation, error) {
	reservation, err := b.reserveStop(ctx, opts)
	if err != nil {
		return StopReservation{}, errorf("reserve a stop: %w", err)
	}
	return reservation, nil
}

// StopOptions configures ReserveStop.
type StopOptions = engine.StopOptions

// StopReservation is the result of ReserveStop.
type StopReservation = engine.StopReservation

func (b *Broker) reserveStop(ctx context.Context, opts StopOptions) (StopReservation, error) {
	opts.For = cmp.Or(opts.For, engine.DefaultStopReservation)
	if opts.For < engine.MinStopReservation || opts.For > engine.MaxStopReservation {
		return StopReservation{}, engine.Invalid("StopOptions.For", "is %v, want %v to %v",
			opts.For, engine.MinStopReservation, engine.MaxStopReservation)
	}
	if err := b.open(); err != nil {
		return StopReservation{}, err
	}
	own, ok := b.backend.(backend.StopReserver)
	if !ok {
		return StopReservation{Needless: "this broker is a client, and stores no queues"}, nil
	}
	return own.ReserveStop(b.guard.Shield(ctx), opts)
}

// PlanRevival says how a stopped queue would continue from its most complete surviving replica, and what that may lose. It changes
// nothing. A queue is stopped if its Raft group has lost its majority while the voters of the cluster have theirs; ClusterStats.Stopped
// lists such queues. The other queues of that group are part of the plan. For a queue with Shards the plan covers all stopped shards that
// have a surviving replica. Any node can be asked.
//
// Errors: an *InvalidError with the remedy if the queue is not stopped or has no surviving replica, for a single process, and if every
// member stores every queue; ErrNotFound, ErrNoQuorum or ErrClosed.
func (b *Broker) PlanRevival(ctx context.Context, queue string) (engine.RevivalPlan, error) {
	plan, err := b.backend.PlanRevival(b.guard.Shield(ctx), queue)
	if err != nil {
		return engine.RevivalPlan{}, errorf("plan the revival of %.255q: %w", queue, err)
	}
	return plan, nil
}

// Revive carries out the plan with the given RevivalPlan.ID. It gives up the missing replicas for good, with all confirmed messages that
// only they have. So use it only if their nodes cannot be started with their volumes.
//
// Revive returns nil when the queue works again, which takes about 15 seconds: it first waits until the missing nodes can confirm nothing,
// even if they are only cut off. Once begun, a revival survives the crash of any node. The queue then has one replica until the cluster has
// rebuilt the others.
//
// Errors are those of PlanRevival. The *InvalidError is also returned if the plan is out of date, for example because a node is back. After
// ErrUnknownOutcome, repeat the call with the same plan.
func (b *Broker) Revive(ctx context.Context, queue, planID string) error {
	if err := b.backend.Revive(b.guard.Shield(ctx), queue, planID); err != nil {
		return errorf("revive %.255q: %w", queue, err)
	}
	return nil
}
