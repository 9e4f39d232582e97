// Package ledger is the part of a queue that knows its consumers, and which of them has which unacked message until when.
//
// A Ledger (ledger.go) holds each Delivery (delivery.go) in a slot, in the order of deadlines. A ConsumerSet (consumerset.go) holds each
// Consumer (consumer.go), and chooses the next one to serve. That choice also depends on recent failures (failing.go), on the single active
// consumer (singleactive.go), on requeues in progress (requeue.go) and on the leases of remote clients (lease.go). consumerindex.go finds
// and counts consumers without a scan. snapshot.go encodes both types, and invariants.go checks them. This overview is doc.go.
//
// The package does not decide what becomes of a message whose delivery has ended; machine.Queue does. It is deterministic, like package
// machine, and is for one goroutine at a time.
package ledger
