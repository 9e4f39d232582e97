package layout

// Revival is the decision that a group without a majority continues from one replica. Package revive carries it out.
type Revival struct {
	// Version is that of the group when the revival was decided. It fences all replicas whose ids were issued earlier, the survivor's too.
	Version  uint64
	Survivor Slot   // its Replica is never 0
	Plan     string // the id of the plan that the operator has confirmed
	Pending  bool   `json:",omitempty"` // the slots are still the former ones, so another revival can choose another survivor
}

// Incarnation returns the Version of the group's last revival, or 0. g may be nil.
func (g *Group) Incarnation() uint64 {
	if g == nil || g.Revival == nil {
		return 0
	}
	return g.Revival.Version
}

// Fences reports whether a revival has excluded a node's replica from the group for good. g may be nil.
func (g *Group) Fences(node, replica uint64) bool { return IssuedAt(node, replica) < g.Incarnation() }

// IsReviving reports whether a revival has stopped all replicas, and has not given the survivor its new slot yet.
func (g *Group) IsReviving() bool { return g.Revival != nil && g.Revival.Pending }

// Reviving returns the group with a pending revival.
func (g Group) Reviving(survivor Slot, plan string) Group {
	g = g.next()
	g.Revival = &Revival{Version: g.Version, Survivor: survivor, Plan: plan, Pending: true}
	return g
}

// Revived returns the group after its pending revival. The survivor has the only slot, under a new replica id.
func (g Group) Revived() Group {
	g = g.next()
	done := *g.Revival
	done.Pending = false
	slot := done.Survivor
	slot.Replica = replicaID(slot.Node, g.Version)
	g.Revival = &done
	g.Slots = []Slot{slot}
	g.Move = nil
	return g
}

// Placeholder returns a replica id that no node ever gets in the group, for use within its last revival.
func (g *Group) Placeholder() uint64 { return replicaID(0, g.Revival.Version) }

// disturbsRevival reports whether next changes the slots or the move of a group whose revival is pending.
func (g *Group) disturbsRevival(next *Group) bool {
	return g.IsReviving() && next.Revival != nil && *next.Revival == *g.Revival
}
