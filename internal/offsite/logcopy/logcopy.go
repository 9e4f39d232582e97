// Package logcopy is the interface between package storage and the continuous backup of package offsite. Storage implements it and sets
// the hooks, which spares it exported names that users could come to depend on.
//
// A copy of a log is a backup and the records after it, byte for byte. It has to be physical, because messages are addressed by position.
package logcopy

import (
	"errors"
	"io"
)

// Cursor is a point between two records of a log.
type Cursor struct {
	Segment, Offset uint32
	Next            uint64 // the sequence number of the record at that point
}

// Beginning is the point before the first record of a new log.
var Beginning = Cursor{Segment: 1, Offset: 64, Next: 1}

// ErrRecords means that the input of Dir.Append is not the continuation of the log.
var ErrRecords = errors.New("its records are invalid, or do not continue the log")

// Package storage sets these hooks when it is initialized. internal/backend/hooks.go explains hooks, and why these are not there.
var (
	// LockDir creates and locks a directory of a storage.FS, which may be nil. Its errors are those of storage.Open.
	LockDir func(files any, path string) (Dir, error)
	// MarkOf returns the point of a *storage.Pinned.
	MarkOf func(pinned any) Cursor
	// NoteOf returns the file BUCKET of a *storage.Log, or nil, and a function that replaces it. It does no I/O if there is no such file.
	NoteOf func(log any) (note []byte, set func([]byte) error, err error)
	// ClockNoteOf returns the functions that read and replace the file CLOCK of a *storage.Log. That file is no part of a copy.
	ClockNoteOf func(log any) (read func() ([]byte, error), replace func([]byte) error)
)

// Dir is a locked directory whose log is not open yet. Its methods must not be called concurrently.
type Dir interface {
	// Survey reads the directory, and its log from the checkpoint on.
	Survey() (Survey, error)
	// CopyAside copies the log into a new subdirectory, and returns its path.
	CopyAside() (string, error)

	// Clear removes the log, or what a restore has written so far. Until Finish or Attach, only LockDir accepts the directory.
	Clear() error
	// Restore follows Clear. It unpacks a backup, or begins an empty log if backup is nil, and returns where the log ends.
	Restore(backup io.Reader) (Cursor, error)
	// Append adds what Follower.Read has returned for from, and returns where the log ends. It skips the records that the log has.
	Append(from Cursor, records io.Reader) (Cursor, error)
	// Finish makes the restored log durable, and the directory usable. label may be nil. rewound is as in Survey.
	Finish(label, note []byte, rewound bool) error

	// Attach makes the storage.Open that gets this *storage.Options take over the directory with its lock, even if it fails.
	Attach(options any) error
	// Follow is called between that Open and Replay. With wait, a record counts as durable only once Follower.Stored has passed it.
	// The follower holds all segments at first. Without wait it releases them when more than maxHeld bytes are kept for it alone.
	Follow(wait bool, maxHeld int64) Follower
	// Close unlocks the directory, unless Open has taken it over.
	Close()
}

// Survey describes a directory.
type Survey struct {
	HasLog  bool
	HasData bool   // the log has a checkpoint, or has had records
	End     Cursor // after the last valid record
	// LastData is the sequence number of the owner's last record, or of the checkpoint if that is later.
	LastData uint64
	Note     []byte // the file BUCKET, or nil
	Repaired bool   // the log was salvaged since Follower.ForgetRepair, by a release that knows BUCKET
	Repairs  uint64 // the number of copies that salvaging has left, which every release does
	Rewound  bool   // see storage.Log.Restored
}

// Demand says how urgent the records are that were written since the last Follower.Sync.
type Demand byte

// The values of Demand, in ascending order of urgency.
const (
	None    Demand = iota // no records, or only durability markers and the compactor's probes
	Lazy                  // records that nobody waits for
	Awaited               // records whose confirms wait for Stored
	Large                 // so many that the held segments would soon reach their limit
)

// Follower reads the records of an open log once they are fsynced. One goroutine uses it, but any may call Position and Fail.
type Follower interface {
	// Changed gets a signal when Demand has risen.
	Changed() <-chan struct{}
	Demand() Demand
	// Wanted returns the sequence number of the last record that has raised Demand.
	Wanted() uint64
	// Sync fsyncs all that has been written, and resets Demand. It returns what Wanted did at its beginning.
	Sync() (wanted uint64, err error)
	// Read appends the fsynced records after from to dst, and verifies them. It stops after the record with which it has at least most
	// bytes. It returns storage.ErrGone if a segment has been freed.
	Read(dst []byte, from Cursor, most int) (records []byte, end Cursor, err error)
	// Hold keeps the segments from that of c on from being reused, and releases the earlier ones.
	Hold(c Cursor)
	// Stored says that the copy has everything before c, and calls Hold.
	Stored(c Cursor)
	// Position returns the last sequence number that counts as durable.
	Position() uint64
	// SetStalled says whether the copy cannot be written. Without wait, a stalled follower holds nothing on a disk that is short of space.
	SetStalled(stalled bool)
	// Fail fails the log, as a failed fsync does.
	Fail(cause error)
	// Stop ends the following. No record of the owner may be waiting for Stored, because it would count as durable.
	Stop()

	// SetNote durably replaces the file BUCKET.
	SetNote(note []byte) error
	// ForgetRepair clears Survey.Repaired.
	ForgetRepair()
}
