// Package health is the part of a queue that knows what goes wrong with its jobs.
//
// A Tracker (tracker.go) remembers recent failures and releases. It judges whether most jobs fail (failurerate.go), and whether a consumer
// is at fault (workers.go). UnknownKinds (unknownkind.go) has the jobs for which a worker had no handler. Both serve only monitoring.
// Crashes (crashes.go) counts how often each message was lost with its consumer; that is part of the state, and decides which messages are
// suspects. This overview is doc.go.
//
// The package is deterministic, like package machine, and is for one goroutine at a time.
package health
