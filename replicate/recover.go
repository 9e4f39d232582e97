package replicate

import (
	"context"
	"fmt"
	"io"
	"slices"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/replicate/internal/datadir"
	"github.com/boursemq/bourse/replicate/internal/offline"
)

// ErrNotConfirmed says that the function given to Recover has declined the plan. Nothing was written.
var ErrNotConfirmed = offline.ErrNotConfirmed

// Check verifies the directory of a stopped node: the checksums of its log and snapshots, and that every Raft group replays. It changes
// nothing, uses no network, and works under any host name and path. No node can start in the directory meanwhile.
//
// If anything is corrupt, the error matches ErrDamaged, and the Recovery has all findings and what is intact. For the other errors and for
// the memory that it needs, see PlanRecovery.
func Check(ctx context.Context, dir string) (Recovery, error) {
	report, err := offline.Plan(ctx, []string{dir})
	r := recoveryOf(report)
	if err == nil && r.Corrupt() {
		err = fmt.Errorf("%s: %w: %w", dir, ErrDamaged, r.Directories[0].Corruption[0])
	}
	if err != nil {
		err = datadir.WithRemedy(fmt.Errorf("replicate: check: %w", err), datadir.Exists(dir, datadir.MembersFile))
	}
	return r, err
}

// PlanRecovery reads the directories of stopped nodes of one cluster as Check does, and says what survives in them and what may be lost.
// It changes nothing. Corrupt and empty directories are reported and skipped; corruption that affects one Raft group costs only that
// directory's copy of the group, from there on.
//
// It holds the state of the queues in memory, but no message bodies, except for directories with a Pebble store. The bodies of a snapshot
// that a node had just received are copied to os.TempDir.
//
// The error matches ErrDirInUse if a node runs in a directory; ErrForeignDir if a directory is not a node's, if the directories are of
// different clusters or of a newer release, or if all are empty; ErrDamaged if none has a readable copy of the declarations; and otherwise
// ErrStorage or the error of ctx. The Recovery then has the directories that were read so far.
func PlanRecovery(ctx context.Context, dirs ...string) (Recovery, error) {
	report, err := offline.Plan(ctx, dirs)
	if err != nil {
		err = fmt.Errorf("replicate: plan a recovery: %w", err)
	}
	return recoveryOf(report), err
}

// Export writes what survives in the directories of stopped nodes as a backup, which bourse.Restore and Restore read. It reads them as
// PlanRecovery does, and returns the same report and errors, or the error of to. Messages that no directory can read are left out; see
// Recovery.Corrupt. After an error the archive is incomplete.
func Export(ctx context.Context, to io.Writer, dirs ...string) (Recovery, error) {
	report, err := offline.Export(ctx, to, dirs)
	if err != nil {
		err = fmt.Errorf("replicate: export: %w", err)
	}
	return recoveryOf(report), err
}

// Recover makes a new cluster of one node from the directories that survive of a cluster whose majority is lost for good. It reads them as
// PlanRecovery does, and passes the report to confirm. Only if that returns true does it fill cfg.Dir, as Restore does. Start with the same
// cfg then runs the node, and empty nodes can join it. The directories stay as they are, and are locked until Recover returns.
//
// The new cluster has a new id, so it refuses the old nodes. They yield to it as they do after Restore. But if a majority of
// them comes back where it cannot see the new cluster, jobs run twice. So never call Recover automatically.
//
// With cfg.RestoreID, cfg.Dir may be one of dirs; its data is then moved into a folder there. If cfg.Dir is of the cluster with that id
// already, Recover returns an empty report, and logs a warning if it is known that dirs were not its source. If none of dirs has data,
// the error is ErrNothingToImport.
//
// After an error or a crash, call Recover again; Start refuses a half-filled cfg.Dir. After a success a call with the same directories
// returns nil and changes nothing.
//
// The errors are ErrNotConfirmed, and those of PlanRecovery and Restore.
func Recover(ctx context.Context, cfg Config, dirs []string, confirm func(Recovery) bool) (Recovery, error) {
	report, err := recoverWith(ctx, cfg, dirs, confirm)
	if err != nil {
		err = fmt.Errorf("replicate: recover into %s: %w", cfg.Dir, err)
	}
	return recoveryOf(report), err
}

func recoverWith(ctx context.Context, cfg Config, dirs []string, confirm func(Recovery) bool) (report offline.Report, _ error) {
	if confirm == nil {
		return report, &bourse.InvalidError{Field: "confirm", Reason: "is nil"}
	}
	others := slices.DeleteFunc(slices.Clone(dirs), func(dir string) bool { return cfg.RestoreID != "" && datadir.SameFile(dir, cfg.Dir) })
	if err := offline.CheckOutside(cfg.Dir, others); err != nil {
		return report, err
	}
	err := withTarget(cfg, func(to offline.Target) (err error) { // cfg is checked before the directories are read, which takes long
		report, err = offline.Recover(ctx, to, dirs, func(plan offline.Report) bool { return confirm(recoveryOf(plan)) })
		return err
	})
	return report, err
}
