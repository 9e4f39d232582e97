package compaction

import (
	"bytes"
	"cmp"
	"context"
	"encoding/binary"
	"fmt"

	"github.com/boursemq/bourse/internal/chans"
	"github.com/boursemq/bourse/storage"
)

// Scrub does what replicate.Node.Scrub describes.
func (c *Compactor) Scrub(ctx context.Context, erasure uint64, prepare func() error) error {
	return c.exclusively(ctx, func(ctx context.Context) error {
		store, note := c.env.Host.LogStore(), binary.AppendUvarint(nil, erasure)
		if store != nil {
			if last, err := store.ScrubNote(); err != nil || bytes.Equal(last, note) {
				return err
			}
		}
		if err := prepare(); err != nil {
			return err
		}
		if err := c.eachGroup(ctx, c.scrubGroup); err != nil {
			return err
		}
		if err := c.spaceErr(); err != nil || store == nil {
			return err
		}
		for store.HasReaders() { // They hold the blocks that the snapshots have just replaced.
			if ctx.Err() != nil || !c.env.Stopper.Sleep(c.env.Timing.Request()) {
				return cmp.Or(ctx.Err(), context.Canceled)
			}
		}
		return store.Scrub(ctx, note)
	})
}

// scrubbedGroup is the group that Scrub is working on.
type scrubbedGroup struct {
	id       uint64
	redactor storage.Redactor // may be nil
}

func (c *Compactor) scrubGroup(ctx context.Context, g *Policy) error {
	c.scrubbed.Store(&scrubbedGroup{id: g.groupID, redactor: g.replica.Machine().Redactor()})
	defer c.scrubbed.Store(nil)
	return g.scrub(ctx)
}

// scrubAttempts is the number of snapshots after which a scrub stops waiting for a follower that catches up.
const scrubAttempts = 3

// scrub is like shrink, but fails unless the log is cut up to the last entry that was applied before the call.
func (c *Policy) scrub(ctx context.Context) error {
	to := max(c.replica.AppliedIndex(), 1) - 1
	for range scrubAttempts {
		if err := c.shrink(ctx); err != nil {
			return err
		}
		if chans.IsClosed(c.replica.Closed()) || c.awaitCut(ctx, to) {
			return nil
		}
	}
	return fmt.Errorf("the log of Raft group %d is still needed by a follower that catches up", c.groupID)
}

// Scrubs implements bodystore.PackPolicy.
func (c *Compactor) Scrubs(groupID uint64) (storage.Redactor, bool) {
	if g := c.scrubbed.Load(); g != nil && g.id == groupID {
		return g.redactor, true
	}
	return nil, false
}
