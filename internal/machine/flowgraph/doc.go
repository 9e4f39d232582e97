// Package flowgraph has the state of flows: which steps exist, what each one waits for, and which messages of a queue are steps.
//
// All flows of a broker are in one Graph, which belongs to the parking queue. The queue of a step only has links from its messages to their
// steps. The two sides never touch each other. They exchange events through outboxes: the graph releases a step with an event that holds
// its message, and the queue reports with an event how the step has ended. In a cluster, events travel between Raft groups as an
// EventBatch.
//
// One ack can release a million steps, and one cancellation can remove as many. Such work is therefore recorded as tasks and sweeps, which
// are part of the state, and package machine does a bounded amount of it after each command.
//
// After a failure, the queues also report where the dead letters of steps are (letters.go), keep the jobs of cancelled steps
// (savedjobs.go), and say when their handlers have returned (handlers.go). recovery.go introduces the graph's side of that.
//
// A step that is lost, for example to an abort, cancels the steps that depend on it (dependents.go).
//
// A step that is not in its queue can have a journal (journals.go), and keeps that queue from being deleted as unused (waiters.go).
//
// After a revival the graph asks the queues about all that it waits for, and gives up what is lost (audit.go).
//
// summary.go keeps what operators ask about all flows: how many run, and which need attention.
//
// The package is deterministic, like package machine. It knows no queue and no consumer, and is for one goroutine at a time.
package flowgraph
