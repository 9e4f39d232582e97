package replicate

import (
	"errors"
	"fmt"
	"hash/crc32"
	"io"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/engine"
)

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// bodies are the commands that the machine of a group keeps: in the log, see bodylog.go, or in memory if the directory has the log store
// of the Raft library. len and read may be called at any time, and the others under replica.run.
type bodies interface {
	// len returns the number of kept commands.
	len() int
	// read appends the command at ref to dst.
	read(ref bourse.Ref, dst []byte) ([]byte, error)
	// applying is for one call of Apply. Keep accepts these entries, and commands that are kept already.
	applying(entries []bourse.Entry) bourse.Bodies
	// capture adds to m what a snapshot needs.
	capture(m *captured)
	// pin keeps the commands that are kept now, without a copy.
	pin(index uint64) engine.Pinned
	// restoring begins to replace all commands. stop ends a wait for disk space.
	restoring(stop <-chan struct{}) restorer
	close()
}

// restorer collects the commands of a snapshot. Keep accepts only those.
type restorer interface {
	bourse.Bodies
	// add copies a command. They come in the order of their refs.
	add(ref bourse.Ref, cmd []byte) error
	// addOwn takes the commands that the last snapshot of this node refers to.
	addOwn() error
	// restore calls f, which calls Keep. If that succeeds the commands are replaced. Reads wait, since the machine may wake consumers.
	restore(f func() error) error
	// end gives back what was not kept.
	end()
}

var (
	errSnapshot = errors.New("corrupt snapshot")
	errNoBodies = badSnapshot("it came without its commands")
)

func badSnapshot(format string, args ...any) error {
	return fmt.Errorf("%w: %w: %s", bourse.ErrStorage, errSnapshot, fmt.Sprintf(format, args...))
}

// lacks returns the error for a command that a snapshot does not have; nil for 0.
func lacks(ref bourse.Ref) error {
	if ref == 0 {
		return nil
	}
	return badSnapshot("command %d is missing, and the machine's state refers to it", ref)
}

// captured is the part of a snapshot that a store contributes or changes.
type captured struct {
	// machine writes the state of the machine. capture may wrap it, so that it gives up before the disk is full.
	machine io.WriterTo

	// kept has the commands, in the order of their refs, if the snapshot must contain them.
	kept []kept

	// refer is set if the snapshot only refers to the commands. It makes the log keep them for the snapshot, and must be called.
	refer func(stop <-chan struct{})
}
