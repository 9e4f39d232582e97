package server

import (
	"context"
	"errors"
	"io"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/errtext"
	"github.com/boursemq/bourse/remote/internal/protocol"
)

const (
	maxBackups       = 4 // concurrent backups of a session; each pins the files of the log
	backupPieceBytes = 256 << 10
)

// backup is a running Backup. The client fetches it piece by piece, so a slow client costs no memory.
type backup struct {
	from   *io.PipeReader
	cancel context.CancelFunc
	busy   bool // guarded by session.mu
}

func (c *session) backupPiece(ctx context.Context, a protocol.BackupPiece) ([]byte, error) {
	if err := c.may(Access{Action: Administer}); err != nil {
		return nil, err
	}
	if a.First {
		if err := c.mayConsumeAll(ctx); err != nil {
			return nil, errtext.Errorf("a backup has the messages of all queues: %w", err)
		}
	}
	b, err := c.findBackup(a)
	if err != nil {
		return nil, err
	}
	piece, n := make([]byte, backupPieceBytes), 0
	if !a.Abort {
		defer context.AfterFunc(ctx, b.cancel)()
		for got := 0; n < len(piece) && err == nil; n += got { // not io.ReadFull, which would hide an ErrUnexpectedEOF of the log
			got, err = b.from.Read(piece[n:])
		}
	}
	if err == io.EOF { //nolint:errorlint // a wrapped one is a failure of the backup
		err = nil
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	b.busy = false
	if n == 0 || err != nil {
		b.cancel()
		delete(c.backups, a.Backup)
	}
	return piece[:n], err
}

func (c *session) mayConsumeAll(ctx context.Context) error {
	if c.Authorize == nil {
		return nil
	}
	t, err := c.backend.Topology(ctx)
	if err != nil {
		return err
	}
	for def := range t.AllNamed {
		if err := c.may(Access{Action: Consume, Queue: def.Name}); err != nil {
			return err
		}
	}
	return nil
}

func (c *session) findBackup(a protocol.BackupPiece) (*backup, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	b := c.backups[a.Backup]
	switch {
	case b != nil && !b.busy:
		b.busy = true
		return b, nil
	case b != nil || !a.First:
		return nil, engine.ErrNotFound
	case len(c.backups) >= maxBackups:
		return nil, errtext.Errorf("%w backups at a time, limit %d", engine.ErrTooMany, maxBackups)
	case c.backups == nil:
		c.backups = map[uint64]*backup{}
	}
	ctx, cancel := context.WithCancel(c.calling)
	from, to := io.Pipe()
	context.AfterFunc(ctx, func() { _ = to.CloseWithError(errBackupAborted) })
	c.workers.Go(func() { _ = to.CloseWithError(c.writeBackup(ctx, to)) }) // ends with ctx
	c.backups[a.Backup] = &backup{from: from, cancel: cancel, busy: true}
	return c.backups[a.Backup], nil
}

func (s *Server) writeBackup(ctx context.Context, to io.Writer) (err error) {
	if s.Backup == nil {
		return s.backend.Backup(ctx, to)
	}
	if panicked := s.guard.Call("ServerOptions.Backup", "", "", func() { err = s.Backup(ctx, to) }); panicked != nil {
		return panicked
	}
	return err
}

var errBackupAborted = errors.New("the backup was aborted")
