package bootstrap

import (
	"context"
	"fmt"
	"time"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/replicate/internal/datadir"
	"github.com/boursemq/bourse/replicate/internal/identity"
	"github.com/boursemq/bourse/replicate/internal/raftlog"
	"github.com/boursemq/bourse/replicate/internal/randid"
)

// CheckReplace returns an error if the fixed members of a cluster cannot give the node self a new replica.
func CheckReplace(self uint64, members map[uint64]string) error {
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

// Replace does what replicate.Replace describes, in a directory that the caller has claimed. log has the options for the new log. The
// transport and the identity tracker must be unused, and are closed on return.
func Replace(ctx context.Context, env RejoinEnv, dir string, log raftlog.Options) error {
	defer func() { _ = env.Transport.Close() }() // also if the directory cannot be locked
	if err := datadir.MkdirNode(dir); err != nil {
		return datadir.StoreError(err)
	}
	lock, err := datadir.LockUnused(dir)
	if err != nil {
		return datadir.StartError(err)
	}
	defer func() {
		_ = env.Transport.Close()
		env.Identity.Close()
		_ = lock.Close()
	}()
	lost := identity.First(env.NodeID, false, false, randid.New)
	lost.Phase = identity.Lost
	lost.Cause = identity.Corrupt
	_ = env.Identity.WithFile(func(file *datadir.IdentityStore) error {
		before, _, _ := file.Read() // only its generation counts, which the others remember too
		lost.Generation = before.Generation
		return nil
	})
	env.Identity.Begin(lost)
	if err := env.Transport.Open(); err != nil {
		return datadir.StartError(err)
	}
	if !datadir.Exists(dir, datadir.DamagedFile) {
		if err := datadir.MarkDamaged(dir, "Replace has not succeeded yet"); err != nil {
			return datadir.StoreError(err)
		}
	}
	a := applicant{env: env}
	for {
		changed := env.Peers.Changed()
		stored, status := env.Identity.State()
		if self, record, ok := a.try(ctx, status); ok {
			aside := datadir.ReplacedFolder + fmt.Sprint(self.Replica>>32)
			return datadir.StoreError(datadir.Renew(dir, aside, self, log, func() error {
				return env.Identity.WithFile(func(file *datadir.IdentityStore) error { return file.Write(record) })
			}))
		}
		select {
		case <-changed:
		case <-time.After(env.Timing.Election()):
		case <-ctx.Done():
			return fmt.Errorf("%w: %w: %s", bourse.ErrNoQuorum, ctx.Err(), a.obstacle(stored, status))
		}
	}
}
