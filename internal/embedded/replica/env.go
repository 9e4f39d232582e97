package replica

import (
	"context"

	"github.com/boursemq/bourse/internal/admit"
	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/embedded/brokerenv"
	"github.com/boursemq/bourse/internal/machine"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/topology"
)

// Env is what the replicas of one broker share. All fields except the atomics are fixed before the first replica is made.
type Env struct {
	brokerenv.Env
	Gate         admit.Gate
	HandlerWaits admit.HandlerWaits
	Meters       Meters
	Mode         Mode
	On           Hooks

	DeadLetters backend.DeadLetterQueues // of Routes
}

// Hooks pass on the work that a replica cannot do itself.
type Hooks struct {
	// These are called under the replica lock, and must not block.
	TopologyChanged   func(*topology.Topology)
	QueueEnding       func(model.QueueID)                   // a queue has expired, has lost its last consumer, or is sealed
	DeadLetter        func(e *machine.Effect, term uint64)  // a message waits to be dead-lettered; see DeadLetters
	DeadlineMissed    func(*machine.Effect)                 // a delivery has missed its ack deadline; only for the debug log
	DeadLetterDropped func(model.QueueDef, *machine.Effect) // a queue has discarded a dead letter
	ScheduleDue       func(model.ScheduleID)
	FlowEvents        func(from, to model.QueueID) // a queue may have an event batch for a queue in another Raft group
	SessionsChanged   func()                       // the sessions of the nodes, or the rules, have changed
	Leading           func()                       // this broker has opened a session as the leader

	// Deposed is called, without the lock, when another node has become the leader.
	Deposed func(*Replica)
	// NameWorker returns JobProblem.Worker for a consumer of a queue or shard. It is called without the lock.
	NameWorker func(queue string, consumer model.ConsumerID) string
	// ConsumerStuck deletes an exclusive queue, see shareWatch. It is called without the lock, and does not wait for the result.
	ConsumerStuck func(model.QueueID)
	// DeleteEnding deletes a queue if it is ending, and waits for that.
	DeleteEnding func(context.Context, model.QueueID) error
	// FlushDeadLetters returns when each dead letter so far has been proposed to its targets, or is waiting for a retry.
	FlushDeadLetters func(context.Context)
}
