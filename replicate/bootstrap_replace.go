package replicate

import (
	"context"
	"fmt"
	"time"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/replicate/internal/identity"
	"github.com/boursemq/bourse/replicate/internal/raftlog"
)

// checkReplace returns an error if the fixed members of a cluster cannot give the node self a new replica.
func checkReplace(self uint64, members map[uint64]string) error {
	if len(members) < 3 {
		return engine.Invalid("Config.Members", "has fewer than 3 members, so the others are no majority")
	}
	for id := range members {
		if id != self && uint32(id) == uint32(self) {
			return engine.Invalid("Config.Members", "%d and %d have the same lower 32 bits", id, self)
		}
	}
	return nil
}

// replaceNode does what replicate.Replace describes, in a directory that the caller has claimed. log has the options for the new log. The
// transport and the identity tracker must be unused, and are closed on return.
func replaceNode(ctx context.Context, env rejoinEnv, dir string, log raftlog.Options) error {
	defer func() { _ = env.Transport.Close() }() // also if the directory cannot be locked
	if err := mkdirNode(dir); err != nil {
		return storeError(err)
	}
	lock, err := lockUnused(dir)
	if err != nil {
		return started(err)
	}
	defer func() {
		_ = env.Transport.Close()
		env.Identity.Close()
		_ = lock.Close()
	}()
	lost := identity.First(env.NodeID, false, false, newStreamID)
	lost.Phase = identity.Lost
	lost.Cause = identity.Corrupt
	_ = env.Identity.withFile(func(file *recordFile) error {
		before, _, _ := file.read() // only its generation counts, which the others remember too
		lost.Generation = before.Generation
		return nil
	})
	env.Identity.beginRoster(lost)
	if err := env.Transport.open(); err != nil {
		return started(err)
	}
	if !exists(dir, damagedFile) {
		if err := markDamaged(dir, "Replace has not succeeded yet"); err != nil {
			return storeError(err)
		}
	}
	a := application{env: env}
	for {
		changed := env.Peers.changed()
		stored, status := env.Identity.standing()
		if self, record, ok := a.try(ctx, status); ok {
			aside := replacedFolder + fmt.Sprint(self.replica>>32)
			return storeError(renew(dir, aside, self, log, func() error {
				return env.Identity.withFile(func(file *recordFile) error { return file.write(record) })
			}))
		}
		select {
		case <-changed:
		case <-time.After(env.Timing.election()):
		case <-ctx.Done():
			return fmt.Errorf("%w: %w: %s", bourse.ErrNoQuorum, ctx.Err(), a.obstacle(stored, status))
		}
	}
}
