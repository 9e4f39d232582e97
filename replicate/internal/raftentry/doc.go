// Package raftentry defines the bytes of a Raft entry: batches of commands, the entries that begin epochs and streams, and the notes of a
// handover. All releases share this format, so a change needs a new kind or version.
//
// The package has no state. Decoding panics at an entry that this release does not know, because a replica must stop rather than guess.
package raftentry
