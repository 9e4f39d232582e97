// Package snapshotfile reads and verifies the files of a snapshot. Only Dragonboat's internal packages can read its file, and they panic if
// it is corrupt. So a file passes a Verifier wherever it changes hands: when it is saved, sent, received, restored at a start, or scrubbed.
//
// The package has no goroutines and no locks.
//
// # Files
//
//   - format.go: the layout of both kinds of files
//   - verifier.go: checking each byte of a file, as it streams past
//   - reader.go: reading the state in Dragonboat's file, without Dragonboat
package snapshotfile
