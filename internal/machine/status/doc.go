// Package status is the part of a queue that knows what has become of each job.
//
// An Index (index.go) finds the messages of a queue by id, and remembers the Outcome of those that have left. listing.go pages through the
// outcomes, and snapshot.go encodes and checks the index. LastErrors (lasterror.go) says why messages have failed. Records (records.go) has
// the places in the log of their attempts and long values. This overview is doc.go.
//
// The package is deterministic, like package machine, and is for one goroutine at a time.
package status
