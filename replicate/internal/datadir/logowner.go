package datadir

import (
	"github.com/boursemq/bourse/internal/wire"
	"github.com/boursemq/bourse/replicate/internal/membership"
)

// Owner identifies the node and the replica ids that a log belongs to.
type Owner struct {
	Node    uint64
	Replica uint64   // its replica id in the groups of Joined; in all other groups the id is Node
	Joined  []uint64 // the groups that existed when the node was last replaced, or AllGroups
}

// AllGroups in Owner.Joined marks a node that a member table has admitted. No group has that number.
const AllGroups = 0

// Encode returns the owner as the log stores it, and as a request for readmission carries it.
func (i Owner) Encode() []byte {
	b := wire.AppendUvarint(wire.AppendUvarint(wire.AppendUvarint(nil, i.Node), i.Replica), uint64(len(i.Joined)))
	b = wire.AppendUvarints(b, i.Joined...)
	return b
}

// DecodeOwner reads what Owner.Encode has written. The caller checks r for errors.
func DecodeOwner(r *wire.Reader) Owner {
	i := Owner{Node: r.Uvarint(), Replica: r.Uvarint()}
	for range r.Count(1) {
		i.Joined = append(i.Joined, r.Uvarint())
	}
	return i
}

// OwnerIn returns the owner of the log of a member.
func OwnerIn(m membership.Member) Owner {
	if m.Generation == 0 {
		return Owner{Node: m.Node}
	}
	return Owner{Node: m.Node, Replica: m.Replica(), Joined: []uint64{AllGroups}}
}
