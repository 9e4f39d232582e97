package machine

import (
	"cmp"
	"slices"

	"github.com/boursemq/bourse/internal/btree"
	"github.com/boursemq/bourse/internal/machine/dedup"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/topology"
)

// Machine is the state of one replica: the topology and the queues. Only Apply changes it, one command of the log at a time. It is
// deterministic: equal commands give equal states, answers and effects. One goroutine at a time may call its methods.
//
// Invariants, tested by Check:
//  1. Order holds the queues of the topology that belong to this machine, by ascending id, and Queues finds each of them by its id. With
//     RoleGroup the topology is empty.
//  2. A queue that has something due has a timer no later than that.
//  3. Every consumer belongs to the session of the last CmdOpen, or to the session of a node, unless it is unclaimed.
//  4. The recorded memory usage of each queue is current, or else the queue is listed once in memory.stale.
//  5. Only a shared machine has members. They are ordered by node, and their sessions have been issued.
//  6. The Raft group of a queue exists, and has been assigned that queue.
type Machine struct {
	Role Role
	Now  model.Instant // the time of the machine, see Clock
	Clock
	session       uint32
	rules         Rules
	Shared        bool // every node proposes to this log, see nodesessions.go
	members       members
	Topology      *topology.Topology // what is declared; a change replaces it
	placed        model.QueueID      // with RoleGroup: queues with ids up to this one are not added any more
	receipts      receipts
	senders       dedup.Senders
	sawAMQP       amqpFlag
	groupsPerNode bool          // see GroupsPerNode
	lastErasure   model.Instant // see LastErasure
	agenda        agenda
	Queues        map[model.QueueID]*Queue // for lookup only, never walked
	last          *Queue                   // the queue found last, or nil; the next command is often for the same queue
	Order         []*Queue                 // all queues, by ascending id
	timers        *btree.Tree[timer]
	woken         model.Instant // the time in the last EffectWake
	waitsForWall  bool          // a message may wait for a time of day, see WaitsForWallClock
	schedules     schedules
	memory        memoryTracker
	pace          pace
	pendingFrees  []*pendingFree // the messages of purged and deleted queues; not part of the state
	step          int            // how many messages a command frees at once; 0: stepLimit

	deadlines   deadlineCheck // not part of the state
	refs        logRefs       // not part of the state
	correction  correction    // not part of the state
	draft       *Draft        // not part of the state; nil: none
	undrafted   int
	Steps       Steps
	uninspected int // commands since the last Check, see inspect

	merged bool // made by Merge: refs point into the logs of Raft groups, so no step may move; not part of the state

	Deleted  model.Activity  // the uncollected activity of deleted queues; not part of the state
	troubled []model.QueueID // see TakeTroubled; not part of the state
}

// Role says what a machine holds.
type Role byte

const (
	RoleAll      Role = iota // the topology and all durable queues: the single log of OneShard
	RoleMetadata             // only the topology: log 1 of ShardPerQueue
	RoleQueue                // one queue: the other logs of ShardPerQueue, and the replicas in memory
	RoleGroup                // the queues that a cluster has placed in one Raft group, see placement.go
)

// Declares reports whether a machine with this role holds the topology.
func (r Role) Declares() bool { return r == RoleAll || r == RoleMetadata }

// NewMachine returns a machine with empty queues for a topology, which for a new log is the result of topology.New. For RoleQueue, use
// NewQueueMachine.
func NewMachine(role Role, topology *topology.Topology) *Machine {
	m := &Machine{Role: role, Topology: topology, Queues: make(map[model.QueueID]*Queue), timers: newTimers()}
	m.populate()
	return m
}

// NewQueueMachine returns a machine with RoleQueue, which holds the queue def and no messages. Its seqs begin at firstSeq, which is 1
// unless they must differ from the seqs of another machine.
func NewQueueMachine(def model.QueueDef, firstSeq uint64) *Machine {
	m := NewMachine(RoleQueue, topology.OfQueue(def))
	m.Order[0].NextSeq = firstSeq
	return m
}

// populate creates the empty queues of the topology that belong to this machine.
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

// create adds a new queue, whose lifetime begins now.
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
	q.deadlines = &m.deadlines
	q.sawAMQP = &m.sawAMQP
	q.agenda = &m.agenda
	q.refs = &m.refs
	q.clock = &m.Clock
	q.siblings = m.Queues
	if q.flows != nil { // the queue comes from another machine
		q.flowsListed = false
		q.listFlows()
	}
	i, _ := slices.BinarySearchFunc(m.Order, q, func(a, b *Queue) int { return cmp.Compare(a.Def.ID, b.Def.ID) })
	m.Order = slices.Insert(m.Order, i, q)
}
