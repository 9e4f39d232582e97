package machine

import (
	"cmp"
	"slices"

	"github.com/boursemq/bourse/internal/btree"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/topology"
)

// Machine is the state of one replica: what is declared, and the queues. Only Apply changes it, by one command of the log at a time. It is
// deterministic: equal commands give equal states, answers and effects. One goroutine at a time may call its methods.
//
// Invariants, tested by Check:
//  1. Order holds the queues of the topology that are here, by ascending id. Queues finds each of them by its id. The topology of a
//     group is empty.
//  2. A queue in which something becomes due has a timer no later than that.
//  3. Every consumer belongs to the session of the last CmdOpen, or to that of a node.
//  4. Each queue weighs what it did when it was weighed last, or is listed, once, to be weighed.
//  5. Only a shared machine has members, in the order of their nodes, with sessions that were given.
//  6. The Raft group of a queue exists, and was given that queue.
type Machine struct {
	Role Role
	Now  model.Instant // the time of the machine, see Clock
	Clock
	session      uint32
	rules        Rules
	Shared       bool // every node proposes, see nodesessions.go
	members      members
	Topology     *topology.Topology // what is declared; a change replaces it
	placed       model.QueueID      // with RoleGroup: no queue up to this one is added any more
	receipts     receipts
	senders      senders
	sawAMQP      amqpFlag
	agenda       agenda
	Queues       map[model.QueueID]*Queue // for look-up only, never walked
	last         *Queue                   // the queue that was found last, or nil: the next command is often for the same
	Order        []*Queue                 // all queues, by ascending id
	timers       *btree.Tree[timer]
	woken        model.Instant // the time in the last EffectWake
	waitsForWall bool          // a message may wait for a time of day, see WaitsForWallClock
	schedules    schedules
	memory       memoryTracker
	pace         pace
	pendingFrees []*pendingFree // what is left of purged and deleted queues; no part of the state
	step         int            // how many messages a command frees at once; 0: stepLimit

	correction  correction // no part of the state
	draft       *Draft     // likewise; nil: none
	undrafted   int
	Steps       Steps
	uninspected int // commands since the last Check, see inspect

	merged        bool // by Merge, so refs address the logs of Raft groups, and no step may move to its queue; no part of the state
	readsSections bool // only while a snapshot with sectionsLayout is read
	readsJobs     bool // likewise, with jobsLayout

	Deleted model.Activity // what was not collected from queues when they were deleted; no part of the state
}

// Role says what a machine holds.
type Role byte

const (
	RoleAll      Role = iota // what is declared, and all queues but the transient: the one log of OneShard
	RoleMetadata             // only what is declared: log 1 of ShardPerQueue
	RoleQueue                // one queue: the other logs of ShardPerQueue, and the replicas in memory
	RoleGroup                // the queues that the metadata group of a cluster has put there, see placement.go
)

// Declares reports whether a machine holds what is declared.
func (r Role) Declares() bool { return r == RoleAll || r == RoleMetadata }

// NewMachine returns a machine with empty queues. topology is what is declared: for a new log, that of New. NewQueueMachine is
// for RoleQueue.
func NewMachine(role Role, topology *topology.Topology) *Machine {
	m := &Machine{Role: role, Topology: topology, Queues: make(map[model.QueueID]*Queue), timers: newTimers()}
	m.populate()
	return m
}

// NewQueueMachine returns a machine with RoleQueue, which holds the queue def and no messages. The seqs of its messages begin with
// firstSeq. That is 1 except where they must differ from the seqs of another machine.
func NewQueueMachine(def model.QueueDef, firstSeq uint64) *Machine {
	m := NewMachine(RoleQueue, topology.OfQueue(def))
	m.Order[0].NextSeq = firstSeq
	return m
}

// populate makes the queues of the topology that belong here. They are empty.
func (m *Machine) populate() {
	if m.Role == RoleMetadata {
		return
	}
	for def := range m.Topology.Queues {
		if m.holds(def) {
			m.add(newQueue(def))
		}
	}
}

// holds reports whether the messages of a queue are in this machine.
func (m *Machine) holds(def model.QueueDef) bool {
	return m.Role == RoleQueue || m.Role == RoleAll && !def.Transient
}

// create adds a queue that begins now.
func (m *Machine) create(q *Queue) {
	q.now = m.Now
	q.renew()
	m.add(q)
	m.arm(q)
}

func (m *Machine) add(q *Queue) {
	m.Queues[q.Def.ID] = q
	q.rules = m.rules
	q.senders = &m.senders
	q.sawAMQP = &m.sawAMQP
	q.agenda = &m.agenda
	if q.flows != nil { // it comes from another machine
		q.flowsListed = false
		q.listFlows()
	}
	i, _ := slices.BinarySearchFunc(m.Order, q, func(a, b *Queue) int { return cmp.Compare(a.Def.ID, b.Def.ID) })
	m.Order = slices.Insert(m.Order, i, q)
}
