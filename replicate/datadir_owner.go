package replicate

import (
	"github.com/boursemq/bourse/internal/wire"
	"github.com/boursemq/bourse/replicate/internal/membership"
)

// owner is whose a log is.
type owner struct {
	node    uint64
	replica uint64   // its id in the groups of joined; in all others that is node
	joined  []uint64 // the groups that existed when the node was last replaced, or allGroups
}

// allGroups in owner.joined marks a node that a member table has admitted. No group has that number.
const allGroups = 0

func (i owner) encode() []byte {
	b := wire.AppendUvarint(wire.AppendUvarint(wire.AppendUvarint(nil, i.node), i.replica), uint64(len(i.joined)))
	for _, groupID := range i.joined {
		b = wire.AppendUvarint(b, groupID)
	}
	return b
}

func decodeOwner(r *wire.Reader) owner {
	i := owner{node: r.Uvarint(), replica: r.Uvarint()}
	for range r.Count(1) {
		i.joined = append(i.joined, r.Uvarint())
	}
	return i
}

// ownerIn returns the owner of the log of a member.
func ownerIn(m membership.Member) owner {
	if m.Generation == 0 {
		return owner{node: m.Node}
	}
	return owner{node: m.Node, replica: m.Replica(), joined: []uint64{allGroups}}
}
