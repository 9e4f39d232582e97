package topology

import (
	"github.com/boursemq/bourse/internal/btree"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/wire"
)

// A local queue is an exclusive queue of a cluster that lives in the memory of its node. Only its declaration is replicated. All local
// queues of a node's session share one log.

// localGroup is what Group returns for a local queue. It is higher than the number of any Raft group.
const localGroup = 1 << 62

// LocalLog returns the number of the log that has the local queues of a session.
func LocalLog(session uint32) uint64 { return localGroup + uint64(session) }

// SessionOfLog is the inverse of LocalLog. ok is false for any other log.
func SessionOfLog(number uint64) (session uint32, ok bool) {
	return uint32(number - localGroup), number > localGroup
}

// IsLocal reports whether a queue lives in the memory of its node.
func (t *Topology) IsLocal(id model.QueueID) bool { return t.Group(id) == localGroup }

// LocalQueues returns the local queues of each session, by ascending id.
func (t *Topology) LocalQueues() map[uint32][]model.QueueID {
	all := map[uint32][]model.QueueID{}
	for _, id := range t.localIDs() {
		session := uint32(t.Owner(id))
		all[session] = append(all[session], id)
	}
	return all
}

func (t *Topology) localIDs() (ids []model.QueueID) {
	if btree.Len(t.owners) == 0 {
		return nil
	}
	for h := range btree.All(t.homes) {
		if h.group == localGroup {
			ids = append(ids, h.id)
		}
	}
	return ids
}

// decodeLocal reads the ids of the local queues.
func (t *Topology) decodeLocal(r *wire.Reader) {
	for range r.Count(1) {
		id := model.QueueID(r.Uvarint())
		if _, twice := btree.ReplaceOrInsert(t.homes, home{id, localGroup}); twice || t.Owner(id) == 0 {
			r.Fail()
		}
	}
}
