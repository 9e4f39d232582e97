package membership

import (
	"cmp"
	"slices"
)

// This file has the rules for a cluster that was filled by a restore, a recovery or an import. It has the jobs of an older cluster, so the
// two must not both serve. The older one decides, since only it knows whether it was serving when the newer one began:
//
//  1. If it has served without a break since before then, it prevails, and the newer cluster yields. So a careless restore cannot stop a
//     live cluster.
//  2. Otherwise it yields, provided that its own Join addresses lead to the newer cluster. Its nodes are then old volumes behind the same
//     name.
//  3. If they still do not lead there after a grace period for DNS, it prevails too. The newer cluster heeds that only if its own Join
//     addresses lead to the older one; otherwise the two are separate deployments that have met by chance.

// Restoration says that a cluster was filled from the data of another. It is zero for a cluster that empty nodes have formed.
type Restoration struct {
	ID       string `json:",omitempty"` // Config.RestoreID
	At       int64  // when the cluster began to serve, in milliseconds since 1970
	Replicas int    `json:",omitempty"` // the Table.Replicas that it is to get
	OnVoters bool   `json:",omitempty"` // likewise
}

// Standing is what a node with data tells the nodes of other clusters.
type Standing struct {
	Cluster  uint64
	Restored Restoration `json:",omitzero"`

	Waits     bool     `json:",omitempty"` // it was filled, has never served, and does not begin before it has asked the others again
	Since     int64    `json:",omitempty"` // since when the cluster serves without a break, like Restoration.At; 0 if it does not serve
	YieldedTo uint64   `json:",omitempty"` // the cluster because of which the node does not serve
	Prevails  []uint64 `json:",omitempty"` // the newer clusters that have to yield; only with Since
}

// Neighbor is a node with data that has answered a call.
type Neighbor struct {
	Standing
	Address   string
	Tentative bool // it was filled and has no member table yet, so it may still be refused
	Listed    bool // the Join addresses lead to its cluster
	Overdue   bool // its cluster has been known for longer than DNS takes to list a node
}

// Decision is what a node does about the clusters that it has met.
type Decision int

// The decisions, from the mildest.
const (
	Serve Decision = iota
	Hold           // it does not begin to serve yet, and goes on if it serves already
	Yield          // it stops serving, and notes that durably
)

// Ruling is the result of Standing.Judge.
type Ruling struct {
	Decision Decision
	Rival    Neighbor // the reason for a decision other than Serve; Address is empty if no node of that cluster has answered
	Prevails []uint64 // the clusters to add to Standing.Prevails
}

// isNewer orders two clusters by the time of their restoration.
func (s Standing) isNewer(other Standing) bool {
	return cmp.Or(cmp.Compare(s.Restored.At, other.Restored.At), cmp.Compare(s.Cluster, other.Cluster)) > 0
}

// outlasts reports whether a cluster has served without a break since before a newer one began.
func (s Standing) outlasts(newer Standing) bool { return s.Since != 0 && s.Since <= newer.Restored.At }

// Judge applies the rules to the nodes that have answered, of this cluster and of others.
func (s Standing) Judge(met []Neighbor) (r Ruling) {
	if s.YieldedTo != 0 && !s.mayResume(s.YieldedTo, met) {
		return Ruling{Decision: Yield, Rival: find(met, s.YieldedTo)}
	}
	for _, o := range met {
		decision, rival := Serve, o
		switch {
		case o.Cluster == s.Cluster:
			// One node's knowledge is enough to keep the other old volumes from forming a majority while the newer cluster is down.
			if o.YieldedTo != 0 && s.Since == 0 && !s.mayResume(o.YieldedTo, met) {
				decision = Yield
				rival = find(met, o.YieldedTo)
			}
		case o.Waits || hasYielded(met, o.Cluster) || s.Restored.At == 0 && o.Restored.At == 0:
		case s.isNewer(o.Standing):
			decision = s.againstOlder(o)
		case slices.Contains(s.Prevails, o.Cluster):
		case s.outlasts(o.Standing) || !o.Listed && o.Overdue:
			r.Prevails = append(r.Prevails, o.Cluster)
		case o.Listed && !o.Tentative:
			decision = Yield
		default:
			decision = Hold
		}
		if decision > r.Decision {
			r.Decision = decision
			r.Rival = rival
		}
	}
	return r
}

func (s Standing) againstOlder(o Neighbor) Decision {
	switch {
	case slices.Contains(o.Prevails, s.Cluster) && (o.Listed || o.outlasts(s)):
		return Yield
	case o.Since != 0 && o.Listed && s.Since == 0:
		return Hold // until the older cluster has decided
	}
	return Serve
}

// mayResume reports whether yielding to a cluster was a mistake of single nodes: this cluster has prevailed over it, or both have yielded
// and this is the older one.
func (s Standing) mayResume(winner uint64, met []Neighbor) bool {
	return slices.ContainsFunc(met, func(o Neighbor) bool {
		return o.Cluster == s.Cluster && slices.Contains(o.Prevails, winner) ||
			o.Cluster == winner && o.YieldedTo == s.Cluster && o.isNewer(s)
	})
}

// hasYielded reports whether a node of a cluster has yielded, and none serves.
func hasYielded(met []Neighbor, cluster uint64) bool {
	return slices.ContainsFunc(met, func(o Neighbor) bool { return o.Cluster == cluster && o.YieldedTo != 0 }) &&
		!slices.ContainsFunc(met, func(o Neighbor) bool { return o.Cluster == cluster && o.Since != 0 })
}

func find(met []Neighbor, cluster uint64) Neighbor {
	if i := slices.IndexFunc(met, func(o Neighbor) bool { return o.Cluster == cluster }); i >= 0 {
		return met[i]
	}
	return Neighbor{Standing: Standing{Cluster: cluster}}
}

// placedAsRestored returns the next version of a table whose cluster has yet to get the replicas that its restoration asks for, or t.
func (t *Table) placedAsRestored() *Table {
	if t.Replicas != 0 || t.Restored.Replicas == 0 {
		return t
	}
	if next, err := t.WithReplicas(t.Restored.Replicas); err == nil { // after ErrChanging a later call succeeds
		if t.Restored.OnVoters {
			next.confineToVoters()
		}
		return next
	}
	return t
}
