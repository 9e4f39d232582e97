package clustermap

import (
	"maps"
	"sync"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/replicate/internal/membership"
)

// maxHeardNames limits the names that a node remembers. Beyond it, the node forgets those of processes that are not members.
const maxHeardNames = 4 * membership.MaxNodes

// naming is the part of a Map that knows what nodes are called.
type naming struct {
	own membership.Naming // set before the node starts

	mu    sync.Mutex // guards heard; leaf
	heard map[uint64]string
}

// SetOwnNaming sets the result of OwnNaming. The node calls it before it starts.
func (m *Map) SetOwnNaming(own membership.Naming) { m.naming.own = own }

// OwnNaming returns what this node calls itself.
func (m *Map) OwnNaming() membership.Naming { return m.naming.own }

// NoteName records the name that another process has announced.
func (m *Map) NoteName(node uint64, name string) {
	n := &m.naming
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.heard[node] == name {
		return
	}
	if n.heard == nil {
		n.heard = map[uint64]string{}
	}
	if len(n.heard) >= maxHeardNames {
		maps.DeleteFunc(n.heard, func(id uint64, _ string) bool { return m.Members()[id] == "" })
	}
	n.heard[node] = name
}

// NoteOutsider is NoteName for a process that may be of another cluster. It changes nothing if a member has the same id.
func (m *Map) NoteOutsider(node uint64, name string) {
	if _, member := m.Members()[node]; !member {
		m.NoteName(node, name)
	}
}

// Names returns the names of the members, of former members, and of other processes that this node has met.
func (m *Map) Names() engine.NodeNames {
	names, members := engine.NodeNames{}, m.Members()
	if table := m.Table(); table != nil {
		names = table.Names(nil)
	}
	m.naming.mu.Lock()
	defer m.naming.mu.Unlock()
	for node, name := range m.naming.heard {
		if _, member := members[node]; !member {
			name = membership.OutsiderName(node, name)
		}
		if name != "" {
			names[node] = name
		}
	}
	names[m.self] = m.naming.own.NodeName
	return names
}

// Name returns the text by which a message refers to a node, as in "node %s is down". It is too slow for the path of a message.
func (m *Map) Name(node uint64) string { return m.Names().Of(node) }
