package placement

import "fmt"

// Move is one change of a group. The caller adds a non-voting replica on To, promotes it when it has caught up, and only then removes the
// replica on From.
type Move struct {
	Group  uint64
	From   uint64 // 0 if the group gains a replica
	To     uint64 // 0 if it loses one
	Reason Reason
}

// Reason says why a move is made. Its values are short and stable, so that they can be stored and serve as labels of metrics.
type Reason string

// The reasons.
const (
	Rebuild Reason = "rebuild" // From has been away for Policy.RebuildAfter, or is no member
	Drain   Reason = "drain"   // From is leaving, or may no longer store the group
	Raise   Reason = "raise"   // the group has fewer replicas than it wants
	Reduce  Reason = "reduce"  // it has more
	Zones   Reason = "zones"   // the zone of To has fewer of its replicas
	Disk    Reason = "disk"    // the disk of From is nearly full
	Load    Reason = "load"    // From has too much load
	Bytes   Reason = "bytes"   // From stores too much
	Share   Reason = "share"   // To has too few replicas, as a new node does
	Shards  Reason = "shards"  // From has too many shards of one queue
)

// Describe explains the move and its reason to an operator. name returns what a node is called.
func (m Move) Describe(name func(node uint64) string) string {
	what := fmt.Sprintf("move a replica from node %s to node %s", name(m.From), name(m.To))
	switch {
	case m.From == 0:
		what = fmt.Sprintf("add a replica on node %s", name(m.To))
	case m.To == 0:
		what = fmt.Sprintf("remove the replica on node %s", name(m.From))
	}
	return fmt.Sprintf("group %d: %s, because %s", m.Group, what, m.why(name))
}

func (m Move) why(name func(node uint64) string) string {
	switch m.Reason {
	case Rebuild:
		return fmt.Sprintf("node %s has been away for too long", name(m.From))
	case Drain:
		return fmt.Sprintf("node %s is leaving or no longer votes", name(m.From))
	case Raise:
		return "its queues ask for more replicas"
	case Reduce:
		return "it has more replicas than its queues ask for"
	case Zones:
		return "its replicas share a zone"
	case Disk:
		return fmt.Sprintf("the disk of node %s is nearly full", name(m.From))
	case Load:
		return fmt.Sprintf("node %s has far more load than the mean", name(m.From))
	case Bytes:
		return fmt.Sprintf("node %s stores far more than the mean", name(m.From))
	case Share:
		return fmt.Sprintf("node %s has less than its share of replicas", name(m.To))
	case Shards:
		return fmt.Sprintf("node %s has too many shards of one queue", name(m.From))
	}
	return fmt.Sprintf("of %q", string(m.Reason)) // stored by a later release
}
