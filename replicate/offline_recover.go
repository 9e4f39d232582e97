package replicate

import (
	"context"
	"errors"
	"io"
	"path/filepath"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/offline/export"
)

// errNotConfirmed is exported by package replicate as ErrNotConfirmed.
var errNotConfirmed = errors.New("the recovery was not confirmed")

// planRecovery reads the directories of stopped nodes, as replicate.PlanRecovery describes. After an error the report has the directories
// that were read so far.
func planRecovery(ctx context.Context, dirs []string) (recoveryReport, error) {
	var s survey
	defer s.close()
	err := s.gather(ctx, dirs)
	return s.recoveryReport, err
}

// exportDirs is planRecovery, and also writes what survives as a backup.
func exportDirs(ctx context.Context, to io.Writer, dirs []string) (recoveryReport, error) {
	var s survey
	defer s.close()
	err := s.gather(ctx, dirs)
	if err == nil {
		err = s.write(ctx, to)
	}
	return s.recoveryReport, err
}

// recoverInto is planRecovery, and then fills a directory with what survives if confirm returns true.
func recoverInto(ctx context.Context, to importTarget, dirs []string, confirm func(recoveryReport) bool) (recoveryReport, error) {
	im, err := newImporter(ctx, to)
	if err != nil {
		return recoveryReport{}, err
	}
	var s survey
	defer s.close()
	if err := s.gather(ctx, dirs); err != nil {
		return s.recoveryReport, err
	}
	if !confirm(s.recoveryReport) {
		return s.recoveryReport, errNotConfirmed
	}
	err = s.restoreWith(ctx, im)
	return s.recoveryReport, err
}

// restoreWith passes a backup of what survives to an importer, without storing the archive.
func (s *survey) restoreWith(ctx context.Context, im *importer) error {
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
}

// outsideOf refuses a Config.Dir in one of the surviving directories, which would change that directory.
func outsideOf(target string, dirs []string) error {
	path, err := realPath(target)
	for below := ""; err == nil && target != "" && path != below; below, path = path, filepath.Dir(path) {
		for _, dir := range dirs {
			if same(dir, path) {
				return engine.Invalid("Config.Dir", "is in the surviving directory %s; give the new node an empty directory of its own", dir)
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
