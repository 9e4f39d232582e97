// Package model has the plain values that all parts of the broker share: times, ids, limits, messages, declarations, and what queries
// return. Each value comes with its validation, its defaults and its encoding. The package has no state; package machine has that.
//
// Like machine, it is deterministic: it reads no clock, does no I/O and uses no randomness, so that every replica computes the same.
//
// # Formats
//
// The encodings are stored in logs and snapshots, so they are only ever extended. Package codec sends many of these structs between
// processes and encodes their exported fields by name: renaming, adding or exporting such a field changes the protocol.
//
// The commands of the log that hold a message are encoded here, because Envelope.Find has to skip what precedes the message. All other
// commands are encoded in package machine.
package model
