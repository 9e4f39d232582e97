package localengine

import (
	"context"
	"errors"
	"io"
	"maps"
	"slices"

	"github.com/boursemq/bourse/internal/offsite"
	"github.com/boursemq/bourse/internal/offsite/logcopy"
	"github.com/boursemq/bourse/storage"
)

// openOffsite opens a log that is copied to a bucket. The directory is locked before the bucket is touched, and may be restored from it.
func (e *Engine) openOffsite(ctx context.Context, path string, opts Options, settings storage.Options) (*storage.Log, error) {
	dir, err := awaitDir(ctx, path, opts, func() (logcopy.Dir, error) { return logcopy.LockDir(opts.FS, path) })
	if err != nil {
		return nil, openError(err)
	}
	defer dir.Close()
	uploader, err := offsite.Open(ctx, dir, opts.Offsite, opts.Clock, opts.Logger.With("dir", path))
	if err == nil {
		err = dir.Attach(&settings)
	}
	if err != nil {
		return nil, offsiteError(err)
	}
	log, err := storage.Open(path, settings)
	if err != nil {
		return nil, openError(err)
	}
	uploader.Follow(dir, log, e.pinForBase, e.disk.SetBlocked)
	e.offsite = uploader
	return log, nil
}

// offsiteError is openError for the errors of package offsite.
func offsiteError(err error) error {
	if _, inDir := errors.AsType[*storage.CorruptError](err); inDir {
		return openError(err)
	}
	return offsite.BrokerError(err)
}

func (e *Engine) pinForBase(ctx context.Context) (*storage.Pinned, io.WriterTo, error) {
	p, err := e.pin(ctx)
	if err != nil {
		return nil, nil, err
	}
	return p.pinned, p.state, nil
}

// startOffsite runs between the replay and the first proposal.
func (e *Engine) startOffsite(ctx context.Context) error {
	if e.offsite == nil {
		if e.final.persistent {
			offsite.NoteRunWithout(e.store, e.log)
		}
		return nil
	}
	e.Identity() // The bucket must have this run in the label before a client hears of it.
	if err := e.offsite.Start(ctx); err != nil {
		return offsiteError(err)
	}
	return nil
}

// closeOffsite closes the replicas, and uploads the rest of the log. It precedes the rest of Close, because it may need a base.
func (e *Engine) closeOffsite() error {
	e.offsite.Hurry()
	e.mu.Lock()
	open := slices.Collect(maps.Values(e.replicas))
	e.mu.Unlock()
	for _, l := range open {
		_ = l.Close()
	}
	if err := e.offsite.Close(); err != nil {
		return offsite.BrokerError(err)
	}
	return nil
}

// Offsite returns the uploader, or nil if the log is not copied to a bucket.
func (e *Engine) Offsite() *offsite.Uploader { return e.offsite }
