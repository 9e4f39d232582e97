// Package journal is the part of a queue that holds the journals of its durable jobs.
//
// A Table (table.go) has a Job for each message with a journal, and counts the suspended ones. snapshot.go encodes and checks it. This
// overview is doc.go. model.Journal has the entries and their rules; machine.Queue suspends and wakes the messages.
//
// The package is deterministic, like package machine, and is for one goroutine at a time.
package journal
