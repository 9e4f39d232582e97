package machine

import (
	"slices"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/route"
	"github.com/boursemq/bourse/internal/topology"
	"github.com/boursemq/bourse/internal/wire"
)

// A node that has not learned of a new queue or exchange notices that by itself, because it does not find the name. A Raft group tells it
// when a queue is deleted. But nothing would tell it about a changed binding. So the metadata group counts such changes in
// Topology.Reroutes, each node confirms the count that it has reached, and the call that made the change waits for all nodes that have a
// session.

// AppendRoutes appends the command with which a node confirms that it routes by a topology with the given Reroutes. The metadata group
// starts counting at the first such command.
func AppendRoutes(dst []byte, node, reroutes uint64) []byte {
	dst = append(model.AppendHeader(dst, model.CmdMember, 0), byte(memberRoutes))
	return wire.AppendUvarint(wire.AppendUint64(dst, node), reroutes)
}

func (l *members) routes(node, reroutes uint64) {
	l.confirm = true
	for i := range l.all {
		if x := &l.all[i]; x.node == node {
			x.routes = max(x.routes, reroutes)
		}
	}
}

// AllRoute reports whether every node with a session has confirmed at least the given Reroutes.
func (m *Machine) AllRoute(reroutes uint64) bool {
	return !slices.ContainsFunc(m.members.all, func(x clusterNode) bool { return x.routes < reroutes })
}

// reroute returns the answer to a command that has turned had into next by declaring or removing ds. If the caller has to wait for all
// nodes, the answer is AnswerNumber plus the Reroutes to wait for. The caller waits even if nothing has changed, because another call may
// just have made the same change.
func (m *Machine) reroute(had, next *topology.Topology, ds []model.Declaration, removes bool) engine.Answer {
	unnoticed := func(d model.Declaration) bool {
		switch d := d.(type) {
		case route.Binding:
			return true
		case route.Exchange:
			return removes || d.Alternate != "" || d.Delayed // it may be the alternate of another
		case model.Settings:
			def, ok := had.Queue(d.Name)
			return removes && ok && had.Group(def.ID) == 0
		}
		return false
	}
	_, before, _ := had.Size()
	_, bindings, _ := next.Size()
	if !m.members.confirm || m.Role != RoleMetadata || bindings == before && !slices.ContainsFunc(ds, unnoticed) {
		return engine.Answer{Code: AnswerOK}
	}
	if next.Table != had.Table {
		next.Reroutes++
	}
	return engine.Answer{Code: AnswerNumber + next.Reroutes}
}

// appendReroutes encodes for a snapshot whether Reroutes is being counted, its value, and the value that each node has confirmed.
func (m *Machine) appendReroutes(dst []byte) []byte {
	dst = wire.AppendUvarint(wire.AppendBool(dst, m.members.confirm), m.Topology.Reroutes)
	for _, x := range m.members.all {
		dst = wire.AppendUvarint(dst, x.routes)
	}
	return dst
}

func (m *Machine) decodeReroutes(r *wire.Reader) {
	m.members.confirm = r.Bool()
	m.Topology.Reroutes = r.Uvarint()
	for i := range m.members.all {
		m.members.all[i].routes = r.Uvarint()
	}
}
