package bodystore

import (
	"errors"
	"fmt"
	"hash/crc32"
	"io"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/logapi"
)

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// Store holds the commands that the machine of a group keeps: in the Raft log, or in memory if the directory has a Pebble store. Len and
// Read may be called at any time, and the other methods only under the lock of the replica.
type Store interface {
	// Len returns the number of kept commands.
	Len() int
	// Read appends the command at ref to dst.
	Read(ref logapi.Ref, dst []byte) ([]byte, error)
	// Applying returns the Bodies for one call of Apply. Its Keep accepts the given entries, and commands that are kept already.
	Applying(entries []logapi.Entry) logapi.Bodies
	// Capture adds to m what a snapshot needs.
	Capture(m *Captured)
	// Pin keeps the current commands readable until the pin is released. It does not copy them.
	Pin(index uint64) logapi.Pinned
	// Restoring begins to replace all commands. stop ends a wait for disk space.
	Restoring(stop <-chan struct{}) Restorer
	Close()
}

// Restorer collects the commands of a snapshot. Its Keep accepts only the commands that were added.
type Restorer interface {
	logapi.Bodies
	// Add copies a command. They come in the order of their refs.
	Add(ref logapi.Ref, cmd []byte) error
	// AddOwn adds the commands in this node's log to which its last snapshot refers.
	AddOwn() error
	// Restore calls f, which calls Keep. If f succeeds, the kept commands replace those of the store. Reads wait meanwhile, since the
	// machine may wake consumers before f returns.
	Restore(f func() error) error
	// End releases the commands that were added and not kept.
	End()
}

// ErrSnapshot is part of each error about a corrupt snapshot.
var (
	ErrSnapshot = errors.New("corrupt snapshot")
	errNoBodies = BadSnapshot("it came without its commands")
)

// BadSnapshot returns an error that matches ErrSnapshot and bourse.ErrStorage.
func BadSnapshot(format string, args ...any) error {
	return fmt.Errorf("%w: %w: %s", bourse.ErrStorage, ErrSnapshot, fmt.Sprintf(format, args...))
}

// missingCommand returns the error for a command that a snapshot lacks, or nil if ref is 0.
func missingCommand(ref logapi.Ref) error {
	if ref == 0 {
		return nil
	}
	return BadSnapshot("command %d is missing, and the machine's state refers to it", ref)
}

// Captured is the part of a snapshot that a store contributes or changes.
type Captured struct {
	// Machine writes the state of the machine. Capture may wrap it, so that it gives up before the disk is full.
	Machine io.WriterTo

	// Kept has the commands, in the order of their refs, if the snapshot must contain them.
	Kept []Command

	// Refer is set if the snapshot only refers to the commands. It makes the log keep them for the snapshot, and must be called.
	Refer func(stop <-chan struct{})
}
