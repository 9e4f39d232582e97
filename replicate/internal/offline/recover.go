package offline

import (
	"context"
	"errors"
	"io"
	"path/filepath"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/offline/export"
	"github.com/boursemq/bourse/replicate/internal/datadir"
)

// ErrNotConfirmed is exported by package replicate as ErrNotConfirmed.
var ErrNotConfirmed = errors.New("the recovery was not confirmed")

// Plan reads the directories of stopped nodes, as replicate.PlanRecovery describes. After an error the report has the directories
// that were read so far.
func Plan(ctx context.Context, dirs []string) (Report, error) {
	var s dirSet
	defer s.close()
	err := s.gather(ctx, dirs)
	return s.Report, err
}

// Export is Plan, and also writes what survives as a backup.
func Export(ctx context.Context, to io.Writer, dirs []string) (Report, error) {
	var s dirSet
	defer s.close()
	err := s.gather(ctx, dirs)
	if err == nil {
		err = s.write(ctx, to)
	}
	return s.Report, err
}

// Recover is Plan, and then fills a directory with what survives if confirm returns true.
func Recover(ctx context.Context, to Target, dirs []string, confirm func(Report) bool) (Report, error) {
	im, err := newImporter(ctx, to)
	if err != nil {
		return Report{}, err
	}
	if done, err := im.hasRestoreID(func(u *UsedID) string { return u.CompareSurvivors(ctx, dirs) }); done || err != nil {
		return Report{}, err
	}
	dirs, err = im.survivors(dirs)
	if err != nil {
		return Report{}, err
	}
	var s dirSet
	defer s.close()
	if err := s.gather(ctx, dirs); err != nil {
		return s.Report, err
	}
	if !confirm(s.Report) {
		return s.Report, ErrNotConfirmed
	}
	if err := s.vacate(ctx, im, dirs); err != nil {
		return s.Report, err
	}
	err = s.restoreWith(ctx, im)
	return s.Report, err
}

// restoreWith passes a backup of what survives to an importer, without storing the archive.
func (s *dirSet) restoreWith(ctx context.Context, im *importer) error {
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

// CheckOutside refuses a Config.Dir in one of the surviving directories, which would change that directory.
func CheckOutside(target string, dirs []string) error {
	path, err := datadir.RealPath(target)
	for below := ""; err == nil && target != "" && path != below; below, path = path, filepath.Dir(path) {
		for _, dir := range dirs {
			if datadir.SameFile(dir, path) {
				return engine.Invalid("Config.Dir", "is in the surviving directory %s; give the new node an empty directory of its own",
					dir)
			}
		}
	}
	return nil
}

// write writes what survives as a backup archive. The machines cannot be used afterwards.
func (s *dirSet) write(ctx context.Context, to io.Writer) error {
	var groups []export.Group
	for _, g := range s.groups {
		groups = append(groups, export.Group{Number: g.id.ShardID, Machine: g.state.m, Read: g.read})
	}
	_, err := export.Write(ctx, to, groups)
	return err
}
