package replica

import (
	"bytes"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/boursemq/bourse/internal/logapi"
	"github.com/boursemq/bourse/internal/machine"
)

// Backups captures the state of a replica for backups of a cluster. Each capture is a Cut.
type Backups struct {
	core

	recording []*Cut   // the cuts that record commands; guarded by the replica lock
	served    sync.Map // from the ID that a proxy has chosen to its *servedCut
}

// Cut is the state of a replica at one moment, with a recording of the commands that the replica has applied since. Package export uses
// those commands to bring the cuts of several Raft groups to the same moment.
type Cut struct {
	logapi.Pinned
	View *machine.View

	owner  *Backups
	budget *atomic.Int64 // how many more bytes may be recorded; several cuts may share it

	// The replica lock guards the fields below.
	recorded []logapi.Entry
	broken   bool // the recording has a gap
}

// recordedEntryBytes is the memory that a recorded command takes in addition to its own bytes.
const recordedEntryBytes = 128

// Cut captures the state and starts the recording, which breaks off when budget is used up. The log must be that of a Raft group. The
// caller must call Stop and Release.
func (b *Backups) Cut(budget *atomic.Int64) (_ *Cut, err error) {
	c := &Cut{owner: b, budget: budget}
	c.Pinned, err = b.log.Group.Pin(func() {
		b.state.Lock()
		defer b.state.Unlock()
		c.View = b.state.MachineLocked().View()
		b.recording = append(b.recording, c)
	})
	if err != nil {
		c.Stop()
		return nil, err
	}
	return c, nil
}

// recordLocked adds applied commands to all recordings.
func (b *Backups) recordLocked(entries []logapi.Entry) {
	for _, c := range b.recording {
		c.recordLocked(entries)
	}
}

// interruptLocked marks all recordings as broken, because the machine is replaced.
func (b *Backups) interruptLocked() {
	for _, c := range b.recording {
		c.broken = true
	}
}

func (c *Cut) recordLocked(entries []logapi.Entry) {
	for _, e := range entries {
		c.broken = c.broken || c.budget.Add(-int64(len(e.Cmd)+recordedEntryBytes)) < 0
		if c.broken {
			c.recorded = nil
			return
		}
		e.Cmd = bytes.Clone(e.Cmd)
		e.Answer.Data = nil
		c.recorded = append(c.recorded, e)
	}
}

// Recorded returns how many commands are recorded so far.
func (c *Cut) Recorded() int {
	c.owner.state.Lock()
	defer c.owner.state.Unlock()
	return len(c.recorded)
}

// Stop ends the recording and returns it. complete is false if it has a gap. Stop may be called more than once.
func (c *Cut) Stop() (recorded []logapi.Entry, complete bool) {
	b := c.owner
	b.state.Lock()
	defer b.state.Unlock()
	b.recording = slices.DeleteFunc(b.recording, func(other *Cut) bool { return other == c })
	return c.recorded, !c.broken
}
