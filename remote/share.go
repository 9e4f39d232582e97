package remote

import (
	"cmp"
	"context"
	"errors"
	"net"
	"path/filepath"
	"sync/atomic"
	"time"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/clock"
	"github.com/boursemq/bourse/internal/errtext"
	"github.com/boursemq/bourse/internal/logging"
	"github.com/boursemq/bourse/remote/internal/client"
)

const (
	// defaultDirWait is longer than an owner takes to recover a large directory.
	defaultDirWait = time.Minute
	// takeoverBackoff bounds how long a directory has no owner while some process could take it.
	takeoverBackoff = 40 * time.Millisecond
)

// Share opens opts.Dir like bourse.NewBroker, but any number of processes on this host may do so at the same time. The first one owns the
// directory, and serves the others on a Unix socket in it. Whoever may write the directory's files may connect. When the owner closes or
// dies, another process takes over, and the broker of each stays valid as after the restart of a server.
//
// The limits and storage settings of the current owner apply to all, so give every process the same opts. A process that joins or takes
// over goes through the socket, which costs some throughput.
//
// If the directory is in use by a process that does not answer on the socket, because it has called NewBroker or is still recovering,
// Share waits for opts.DirWait, by default one minute, and then fails with bourse.ErrDirInUse. Other errors are those of NewBroker.
func Share(ctx context.Context, opts bourse.Options) (*bourse.Broker, error) {
	if opts.Dir == "" {
		return nil, errtext.Errorf("share: %w", engine.Invalid("Options.Dir", "is empty, and only a directory can be shared"))
	}
	dir, err := filepath.Abs(opts.Dir) // a later takeover must not depend on the working directory
	if err != nil {
		return nil, errtext.Errorf("share: %w", err)
	}
	wait := cmp.Or(opts.DirWait, defaultDirWait)
	opts.Dir, opts.DirWait = dir, min(opts.DirWait, 0)
	if b, err := own(ctx, opts); !errors.Is(err, bourse.ErrDirInUse) {
		return b, err
	}
	log := logging.Detach(opts.Logger)
	defer logging.Flush(log)
	var owned atomic.Pointer[bourse.Broker] // after a takeover
	socket := []client.Target{{Name: dir, Dial: func(ctx context.Context) (net.Conn, error) { return dialSocket(ctx, dir) }}}
	waiting, cancel := context.WithTimeout(ctx, wait)
	defer cancel()
	b, err := connect(waiting, client.Config{
		Targets:    func(context.Context) ([]client.Target, error) { return socket, nil },
		MaxBackoff: takeoverBackoff, Clock: clock.New(opts.Clock, log), Log: log,
		Unreachable: func(ctx context.Context) (retryNow bool, err error) {
			if owned.Load() != nil {
				return false, nil
			}
			b, err := own(ctx, opts)
			if errors.Is(err, bourse.ErrDirInUse) {
				return false, nil
			} else if err == nil {
				owned.Store(b)
				log.Info("this process has taken over the shared directory", "dir", dir)
			}
			return err == nil, err
		},
		Own: func() (h backend.Health, ok bool) {
			if b := owned.Load(); b != nil {
				return backend.Health(b.Health()), true
			}
			return h, false
		},
		Closed: func() error {
			if b := owned.Load(); b != nil {
				return b.Close()
			}
			return nil
		},
	}, false)
	if errors.Is(err, ErrDisconnected) {
		err = errtext.Errorf("%w by a process that does not share it; open it with remote.Share there too: %s",
			bourse.ErrDirInUse, errtext.Unnamed(err.Error()))
		err = errors.Join(err, ctx.Err())
	}
	if err != nil {
		return nil, errtext.Errorf("share %s: %w", dir, err)
	}
	return b, nil
}

// own opens the directory, and serves it until the broker is closed.
func own(ctx context.Context, opts bourse.Options) (*bourse.Broker, error) {
	b, err := bourse.NewBroker(ctx, opts)
	if err != nil {
		return nil, err
	}
	srv, err := NewServer(b, ServerOptions{})
	var l net.Listener
	if err == nil {
		l, err = listenIn(opts.Dir)
	}
	if err != nil {
		return nil, errors.Join(errtext.Errorf("share %s: %w", opts.Dir, err), b.Close())
	}
	// Serve may not have begun when b closes, and the socket must be gone before the next owner makes its own.
	backend.PartsOf(b).BeforeClose(func() { _ = l.Close() })
	go func() { _ = srv.Serve(l) }() // ends when b closes
	return b, nil
}
