package replicate

import (
	"context"
	"errors"
	"fmt"
	"io"
	"path/filepath"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/offline/export"
)

// ErrNotConfirmed says that the function given to Recover has declined the plan. Nothing was written.
var ErrNotConfirmed = errors.New("the recovery was not confirmed")

// Check verifies the directory of a stopped node: the checksums of its log and snapshots, and that every Raft group replays. It changes
// nothing, uses no network, and works under any host name and path. No node can start in the directory meanwhile.
//
// If anything is corrupt, the error matches ErrDamaged, and the Recovery has all findings and what is intact. For the other errors and for
// the memory that it needs, see PlanRecovery.
func Check(ctx context.Context, dir string) (Recovery, error) {
	var s survey
	defer s.close()
	err := s.gather(ctx, []string{dir})
	if err == nil && s.Corrupt() {
		err = fmt.Errorf("%s: %w: %w", dir, ErrDamaged, s.Directories[0].Corruption[0])
	}
	if err != nil {
		err = withRemedy(fmt.Errorf("replicate: check: %w", err), exists(dir, membersName))
	}
	return s.Recovery, err
}

// PlanRecovery reads the directories of stopped nodes of one cluster as Check does, and says what survives in them and what may be lost.
// It changes nothing. Corrupt and empty directories are reported and passed over; corruption that affects one Raft group costs only that
// directory's copy of the group, from there on.
//
// It holds the state of the queues in memory, but no message bodies, except for directories of release d38068a. The bodies of a snapshot
// that a node had just received are copied to os.TempDir.
//
// The error matches ErrDirInUse if a node runs in a directory; ErrForeignDir if a directory is not a node's, if the directories are of
// different clusters or of a newer release, or if all are empty; ErrDamaged if none has a readable copy of the declarations; and otherwise
// ErrStorage or the error of ctx. The Recovery then has the directories that were read so far.
func PlanRecovery(ctx context.Context, dirs ...string) (Recovery, error) {
	var s survey
	defer s.close()
	err := s.gather(ctx, dirs)
	if err != nil {
		err = fmt.Errorf("replicate: plan a recovery: %w", err)
	}
	return s.Recovery, err
}

// Export writes what survives in the directories of stopped nodes as a backup, which bourse.Restore and Restore read. It reads them as
// PlanRecovery does, and returns the same report and errors, or the error of to. Messages that no directory can read are left out; see
// Recovery.Corrupt. After an error the archive is incomplete.
func Export(ctx context.Context, to io.Writer, dirs ...string) (Recovery, error) {
	var s survey
	defer s.close()
	err := s.gather(ctx, dirs)
	if err == nil {
		err = s.write(ctx, to)
	}
	if err != nil {
		err = fmt.Errorf("replicate: export: %w", err)
	}
	return s.Recovery, err
}

// Recover makes a new cluster of one node from the directories that survive of a cluster whose majority is lost for good. It reads them as
// PlanRecovery does, and passes the report to confirm. Only if that returns true does it fill cfg.Dir, as Restore does. Start with the same
// cfg then runs the node, and empty nodes can join it. The directories stay as they are, and are locked until Recover returns.
//
// The new cluster has a new id, so it refuses the old nodes. But nothing keeps those from running: if a majority of them does come back,
// there are two clusters, and jobs run twice. So never call Recover automatically.
//
// After an error or a crash, call Recover again; Start refuses a half-filled cfg.Dir. After a success a call with the same directories
// returns nil and changes nothing.
//
// The errors are ErrNotConfirmed, and those of PlanRecovery and Restore.
func Recover(ctx context.Context, cfg Config, dirs []string, confirm func(Recovery) bool) (Recovery, error) {
	var s survey
	defer s.close()
	if err := s.recoverInto(ctx, cfg, dirs, confirm); err != nil {
		return s.Recovery, fmt.Errorf("replicate: recover into %s: %w", cfg.Dir, err)
	}
	return s.Recovery, nil
}

func (s *survey) recoverInto(ctx context.Context, cfg Config, dirs []string, confirm func(Recovery) bool) error {
	if confirm == nil {
		return &bourse.InvalidError{Field: "confirm", Reason: "is nil"}
	}
	if err := outsideOf(cfg.Dir, dirs); err != nil {
		return err
	}
	return runImporter(ctx, cfg, nil, func(im *importer) error { // which checks cfg before the long part
		if err := s.gather(ctx, dirs); err != nil {
			return err
		}
		if !confirm(s.Recovery) {
			return ErrNotConfirmed
		}
		from, to := io.Pipe()
		written := make(chan error, 1)
		go func() { // ends with the archive, or when from is closed; waited for below
			err := s.write(ctx, to)
			_ = to.CloseWithError(err)
			written <- err
		}()
		err := im.restore(from)
		_ = from.Close()
		if cause := <-written; cause != nil && !errors.Is(cause, io.ErrClosedPipe) {
			return cause // restore has only seen the archive end
		}
		return err
	})
}

// outsideOf refuses a Config.Dir in one of the surviving directories, which would change that directory.
func outsideOf(target string, dirs []string) error {
	path, err := realPath(target)
	for below := ""; err == nil && target != "" && path != below; below, path = path, filepath.Dir(path) {
		for _, dir := range dirs {
			if same(dir, path) {
				return invalid("Dir", "is in the surviving directory %s; give the new node an empty directory of its own", dir)
			}
		}
	}
	return nil
}

// write writes the archive. It uses up the machines.
func (s *survey) write(ctx context.Context, to io.Writer) error {
	var groups []export.Group
	for _, g := range s.groups {
		groups = append(groups, export.Group{Number: g.id.ShardID, Machine: g.state.m, Read: g.read})
	}
	_, err := export.Write(ctx, to, groups)
	return err
}
