// Package dedup is the part of a queue that recognizes repeats.
//
// An Index (index.go) remembers message ids. A queue has one for Settings.Dedup, and one for Settings.Inbox. Senders (senders.go) remembers
// the stamps of publishes that a remote client may send again; the queues of a machine share it. prepare.go has the work for purges,
// updates and corrections of the clock, and snapshot.go the encoding. This overview is doc.go. What a duplicate does to the message that
// holds its id is left to machine.Queue.
//
// The package is deterministic, like package machine, and is for one goroutine at a time.
package dedup
