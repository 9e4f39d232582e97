package direct

import "github.com/boursemq/bourse/internal/logapi"

// NodeOf returns the node that e is or embeds, or nil in a single process. A wrapper may hide methods of its node: a field named Node
// already does. The broker then calls the node itself, except for the methods of logapi.Engine.
func NodeOf(e logapi.Engine) ClusterNode {
	if node, ok := e.(ClusterNode); ok {
		return node
	}
	node, _ := e.Base().(ClusterNode)
	return node
}

// Shared is a log by what it has to do with other nodes. All fields are nil for a log that only this process has.
type Shared struct {
	Group GroupLog     // the log of a Raft group
	Owner Log          // the log of another node's local queues
	Hosts logapi.Asker // whichever of the two is set
}

// SharedOf converts a log that has just been opened.
func SharedOf(log logapi.Log) Shared {
	switch log := log.(type) {
	case GroupLog:
		return Shared{Group: log, Hosts: log}
	case Log:
		return Shared{Owner: log, Hosts: log}
	}
	return Shared{}
}

// ReplicaOf returns m if it belongs to a broker, and nil if it only reads a log, as an export does.
func ReplicaOf(m logapi.Machine) Replica {
	r, _ := m.(Replica)
	return r
}

// WeighedOf returns bodies if its log measures their memory, and nil otherwise.
func WeighedOf(bodies logapi.Bodies) logapi.Weighed {
	w, _ := bodies.(logapi.Weighed)
	return w
}
