package localengine

import (
	"context"
	"errors"
	"maps"
	"slices"
	"sync/atomic"

	"github.com/boursemq/bourse/internal/logapi"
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
	if err != nil {
		return nil, offsiteError(err)
	}
	if err := dir.Attach(&settings); err != nil {
		return nil, errors.Join(offsiteError(err), uploader.Close())
	}
	log, err := storage.Open(path, settings)
	if err != nil {
		return nil, errors.Join(openError(err), uploader.Close())
	}
	if uploader.FollowsCrash() {
		e.trace = new(crashTrace)
	}
	uploader.Follow(dir, log, e.pinForBackup, e.disk.SetBlocked)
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
	for _, l := range e.openLogs() {
		_ = l.Close()
	}
	if err := e.offsite.Close(); err != nil {
		return offsite.BrokerError(err)
	}
	return nil
}

func (e *Engine) openLogs() []*Log {
	e.mu.Lock()
	defer e.mu.Unlock()
	return slices.Collect(maps.Values(e.replicas))
}

// StandBy is called when the bucket goes to another broker. It refuses further proposals, uploads the rest of the log, and deposes the
// machines. The directory stays open until Close.
func (e *Engine) StandBy() {
	e.standby.Store(true)
	for _, l := range e.openLogs() {
		l.awaitPending()
	}
	e.offsite.Finish()
	e.failed.Store(true)
	e.deposeAll()
}

// TracesStarts reports whether a command that lets a job start must be durable, because that job may have ended the previous run.
func (e *Engine) TracesStarts() bool { return e.trace != nil }

// crashTrace makes some lazy commands durable after a crash. Acks are uploaded a second late, so a job that ends its process together with
// its disk would leave no trace, and would do so for ever. At first each command is uploaded before it is applied, and so before the job
// that it delivers starts. Then ever fewer are, so that another crash undoes at most an eighth of the run. The next run is therefore
// nearer to the job, and one of the next few is charged with it.
type crashTrace struct{ lazy, next atomic.Int64 }

const (
	tracedCommands = 16
	untracedShare  = 8
)

// isDue counts a lazy command, and reports whether it must be durable. t may be nil. It leaves out those that a full disk would then
// refuse, which acks and changes of the prefetch are not.
func (t *crashTrace) isDue(p logapi.Proposal) bool {
	if t == nil {
		return false
	}
	if f, ok := p.(storage.Freer); !ok || !f.Frees() {
		return false
	}
	n := t.lazy.Add(1)
	if n < t.next.Load() {
		return false
	}
	t.next.Store(n + 1 + max(n-tracedCommands, 0)/untracedShare)
	return true
}

// Offsite returns the uploader, or nil if the log is not copied to a bucket.
func (e *Engine) Offsite() *offsite.Uploader { return e.offsite }
