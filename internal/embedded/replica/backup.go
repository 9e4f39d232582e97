package replica

import (
	"bytes"
	"slices"
	"sync/atomic"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/machine"
)

// Cut is the state of a replica at one moment, for a backup, with a recording of the commands that it has applied since.
type Cut struct {
	engine.Pinned
	View *machine.View

	replica *Replica
	budget  *atomic.Int64
	later   []engine.Entry // guarded by Replica.mu, as is broken
	broken  bool           // the recording has a gap
}

// entryBytes is what a recorded command takes beside its own bytes.
const entryBytes = 128

// Cut captures the state and starts the recording, which breaks off when budget is used up. log is that of r. The caller must call
// Stop and Release.
func (r *Replica) Cut(log engine.Pinner, budget *atomic.Int64) (_ *Cut, err error) {
	c := &Cut{replica: r, budget: budget}
	c.Pinned, err = log.Pin(func() {
		r.mu.Lock()
		defer r.mu.Unlock()
		c.View = r.m.View()
		r.cuts = append(r.cuts, c)
	})
	if err != nil {
		c.Stop()
		return nil, err
	}
	return c, nil
}

func (c *Cut) recordLocked(entries []engine.Entry) {
	for _, e := range entries {
		c.broken = c.broken || c.budget.Add(-int64(len(e.Cmd)+entryBytes)) < 0
		if c.broken {
			c.later = nil
			return
		}
		e.Cmd = bytes.Clone(e.Cmd)
		e.Answer.Data = nil
		c.later = append(c.later, e)
	}
}

// Recorded returns how many commands are recorded so far.
func (c *Cut) Recorded() int {
	c.replica.mu.Lock()
	defer c.replica.mu.Unlock()
	return len(c.later)
}

// Stop ends the recording, and returns it if it is complete. It may be called again.
func (c *Cut) Stop() (later []engine.Entry, complete bool) {
	r := c.replica
	r.mu.Lock()
	defer r.mu.Unlock()
	r.cuts = slices.DeleteFunc(r.cuts, func(other *Cut) bool { return other == c })
	return c.later, !c.broken
}
