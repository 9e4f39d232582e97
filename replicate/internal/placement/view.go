package placement

import (
	"cmp"
	"errors"
	"fmt"
	"math"
	"slices"
	"time"
)

// MaxNodes limits View.Nodes.
const MaxNodes = 64

// ErrInvalid is the error of the methods of View.
var ErrInvalid = errors.New("invalid input")

// View is the cluster at one moment. Its methods neither modify nor keep it, and may be called concurrently. The order of its slices does
// not affect any result. Each method returns ErrInvalid for a view that breaks a rule stated at a field.
type View struct {
	Now    time.Time
	Nodes  []Node
	Groups []Group // without the metadata group
	Paused bool    // no move starts, not even a rebuild; moves in flight go on
	Policy Policy
}

// Node is a member of the cluster.
type Node struct {
	ID        uint64    // unique, not 0
	Zone      string    // "": it shares a zone with no other node
	FreeBytes int64     // disk space that replicas may still use; 0 or less: it is full
	AwaySince time.Time // zero if it is up
	Leaving   bool

	Failures int       // moves to this node that have failed since the last that succeeded
	FailedAt time.Time // when the last of them failed
}

// Group is a Raft group of queues.
type Group struct {
	ID       uint64   // unique, not 0
	Want     int      // the highest Replicas of its queues; at least 1
	Replicas []uint64 // the nodes that vote, each once; a node that is not in the view counts as lost

	Move    Move      // in flight, from its start until its last step is done; the zero value: none
	MovedAt time.Time // when its last move ended

	ShardsOf []uint64 // the ids of the sharded queues that have a shard here, once for each shard

	Bytes int64   // of one replica; not negative
	Load  float64 // commands a second, averaged over a minute or more; finite and not negative
	Quiet bool    // it is never busy, as the group of the parking queue
}

// Policy holds the settings. A field that is zero has its default, and only RebuildAfter may be negative.
type Policy struct {
	RebuildAfter time.Duration // how long a node may be away before its replicas are rebuilt; default 10 minutes; negative: for ever
	Cooldown     time.Duration // how long balancing skips a group that has moved, and a node to which moves fail; default 10 minutes
	NodeMoves    int           // moves in flight from and to one node; default 2
	ClusterMoves int           // moves in flight in all; default 8
}

// DefaultGroups returns the number of groups for so many nodes, as in Node.Groups. With three replicas a node has 24 groups: enough to
// balance in steps of 4%, and fewer than the 32 of a small cluster, so that an idle node costs no more in a large one.
func DefaultGroups(nodes int) int { return max(32, 8*min(nodes, MaxNodes)) }

func (p Policy) withDefaults() Policy {
	return Policy{
		RebuildAfter: cmp.Or(p.RebuildAfter, 10*time.Minute),
		Cooldown:     cmp.Or(p.Cooldown, 10*time.Minute),
		NodeMoves:    cmp.Or(p.NodeMoves, 2),
		ClusterMoves: cmp.Or(p.ClusterMoves, 8),
	}
}

func invalid(format string, args ...any) error {
	return fmt.Errorf("%w: %s", ErrInvalid, fmt.Sprintf(format, args...))
}

func (v View) validate() error {
	if p := v.Policy; p.Cooldown < 0 || p.NodeMoves < 0 || p.ClusterMoves < 0 {
		return invalid("a negative setting in %+v", p)
	}
	if len(v.Nodes) > MaxNodes {
		return invalid("%d nodes, the limit is %d", len(v.Nodes), MaxNodes)
	}
	ids := make([]uint64, 0, max(len(v.Nodes), len(v.Groups)))
	for _, n := range v.Nodes {
		ids = append(ids, n.ID)
	}
	if !distinct(ids) {
		return invalid("a node id is 0 or occurs twice")
	}
	ids = ids[:0]
	for _, g := range v.Groups {
		ids = append(ids, g.ID)
	}
	if !distinct(ids) {
		return invalid("a group id is 0 or occurs twice")
	}
	for _, g := range v.Groups {
		ids = append(ids[:0], g.Replicas...)
		switch {
		case g.Want < 1:
			return invalid("group %d wants %d replicas", g.ID, g.Want)
		case !distinct(ids):
			return invalid("group %d has the replicas %v", g.ID, g.Replicas)
		case g.Bytes < 0 || g.Load < 0 || math.IsNaN(g.Load) || math.IsInf(g.Load, 0):
			return invalid("group %d has %d bytes and load %v", g.ID, g.Bytes, g.Load)
		case g.Move != Move{} && (g.Move.Group != g.ID || g.Move.From == g.Move.To):
			return invalid("group %d has the move %#v", g.ID, g.Move)
		}
	}
	return nil
}

// distinct sorts ids, and reports whether they differ from 0 and from each other.
func distinct(ids []uint64) bool {
	slices.Sort(ids)
	return len(ids) == 0 || ids[0] != 0 && len(slices.Compact(ids)) == len(ids)
}
