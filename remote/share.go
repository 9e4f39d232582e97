package remote

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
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
	"github.com/boursemq/bourse/internal/server/accept"
	"github.com/boursemq/bourse/remote/internal/client"
)

const (
	// defaultDirWait is longer than an owner takes to recover a large directory.
	defaultDirWait = time.Minute
	// takeoverBackoff is the longest time between two attempts to take over a directory that has lost its owner.
	takeoverBackoff = 40 * time.Millisecond
	// offsiteBackoff follows a failed takeover with a bucket, since each attempt makes requests.
	offsiteBackoff = time.Second
)

// Share opens opts.Dir like bourse.NewBroker, but any number of processes on this host may do so at the same time. The first one owns the
// directory, and serves the others on a Unix socket in it. Whoever may write the directory's files may connect. When the owner closes or
// dies, another process takes over, and the broker of each stays valid as after the restart of a server.
//
// The limits and storage settings of the current owner apply to all, so give every process the same opts. A process that joins or takes
// over goes through the socket, which costs some throughput. It keeps to the directory that it has joined, even if a symbolic link in the
// path changes.
//
// If the directory is in use by a process that does not answer on the socket, because it has called NewBroker or is still recovering, Share
// waits for opts.DirWait, by default one minute, and then fails with bourse.ErrDirInUse. Other errors are those of NewBroker.
//
// With opts.Offsite the owner uploads the log, and a process that takes over continues the same backup. It does not take over while a
// broker with another directory has the bucket.
//
// If the directory is deleted, its owner fails with bourse.ErrStorage. A takeover then fails and Health().Live becomes false, as it does
// after a rename on a system other than Linux. A deleted socket or lock file is replaced within a second.
func Share(ctx context.Context, opts bourse.Options) (*bourse.Broker, error) {
	if opts.Dir == "" {
		return nil, errtext.Errorf("share: %w", engine.Invalid("Options.Dir", "is empty, and only a directory can be shared"))
	}
	dir, err := filepath.Abs(opts.Dir) // a later takeover must not depend on the working directory
	if err != nil {
		return nil, errtext.Errorf("share: %w", err)
	}
	wait := cmp.Or(opts.DirWait, defaultDirWait)
	opts.Dir = dir
	opts.DirWait = min(opts.DirWait, 0)
	if b, err := openAsOwner(ctx, opts); !errors.Is(err, bourse.ErrDirInUse) {
		return b, err
	}
	waiting, cancel := context.WithTimeout(ctx, wait)
	defer cancel()
	b, err := join(waiting, opts)
	if err != nil {
		return nil, errtext.Errorf("share %s: %w", dir, errors.Join(err, ctx.Err()))
	}
	return b, nil
}

// sharer is the state of a process that has joined a shared directory. It takes the directory over when that has no owner.
type sharer struct {
	opts      bourse.Options
	dir       *sharedDir
	log       *slog.Logger
	sockets   accept.Sockets                // nil except in tests
	tracer    backend.Tracer                // likewise
	owned     atomic.Pointer[bourse.Broker] // after a takeover
	joined    atomic.Bool                   // Share has returned
	gone      atomic.Bool                   // the last attempt ended with errDirGone
	listening atomic.Bool                   // the socket accepted the last attempt
}

func join(ctx context.Context, opts bourse.Options) (*bourse.Broker, error) {
	dir, err := openSharedDir(opts.Dir)
	if err != nil {
		return nil, err
	}
	g := &sharer{opts: opts, dir: dir, log: logging.Detach(opts.Logger), sockets: accept.SocketsOf(ctx), tracer: backend.TracerOf(ctx)}
	defer logging.Flush(g.log)
	socket := []client.Target{{Name: filepath.Join(opts.Dir, socketName), Dial: g.dial}}
	b, err := connect(ctx, client.Config{
		Targets:    func(context.Context) ([]client.Target, error) { return socket, nil },
		MaxBackoff: takeoverBackoff, Clock: clock.New(opts.Clock, g.log), Log: g.log,
		SameHost: true, Unreachable: g.takeOver, Own: g.health, Closed: g.close,
	}, false)
	g.joined.Store(true)
	switch {
	case !errors.Is(err, ErrDisconnected):
		return b, err
	case g.listening.Load():
		return nil, errtext.Errorf("%w by a process that does not answer on its socket; is it suspended?", bourse.ErrDirInUse)
	}
	return nil, errtext.Errorf("%w by a process that is still opening it, or does not share it; open it with remote.Share there too: %s",
		bourse.ErrDirInUse, errtext.Unnamed(err.Error()))
}

func (g *sharer) dial(ctx context.Context) (net.Conn, error) {
	path, err := g.dir.path()
	if err != nil {
		return nil, err
	}
	dial := dialSocket
	if g.sockets != nil {
		dial = g.sockets.Dial
	}
	conn, err := dial(ctx, path)
	if ctx.Err() == nil {
		g.listening.Store(err == nil)
	}
	return conn, err
}

func (g *sharer) takeOver(ctx context.Context) (retryNow bool, err error) {
	opts := g.opts
	opts.Dir, err = g.dir.path()
	g.gone.Store(err != nil)
	if err != nil || g.owned.Load() != nil {
		return false, err
	}
	if g.joined.Load() { // A process that is starting asks for the bucket, as it would without the others.
		ctx = backend.ForTakeover(ctx)
	}
	ctx = backend.WithTracer(ctx, g.tracer)
	b, err := openAsOwner(accept.WithSockets(ctx, g.sockets), opts)
	switch {
	case errors.Is(err, bourse.ErrDirInUse):
		return false, nil
	case err == nil:
		g.owned.Store(b)
		g.log.Info("this process has taken over the shared directory", "dir", opts.Dir)
	case opts.Offsite.Bucket != nil:
		select {
		case <-time.After(offsiteBackoff):
		case <-ctx.Done():
		}
	}
	return err == nil, err
}

func (g *sharer) health() (h backend.Health, ok bool) {
	if g.gone.Load() {
		return backend.Health{SafeToStop: true, WhyNotReady: errDirGone.Error()}, true
	} else if b := g.owned.Load(); b != nil {
		return backend.HealthOf(b), true
	}
	return h, false
}

func (g *sharer) close() error {
	defer g.dir.close()
	if b := g.owned.Load(); b != nil {
		return b.Close()
	}
	return nil
}

// relock makes an idle owner write to its log, which recreates a deleted lock file. On a network file system, only that file keeps
// another host out of the directory.
func relock(b *bourse.Broker) {
	ctx, cancel := context.WithTimeout(context.Background(), socketCheckInterval)
	defer cancel()
	_ = b.Declare(ctx) // after a failure the listener calls relock again
}

// openAsOwner opens the directory, and serves it until the broker is closed.
func openAsOwner(ctx context.Context, opts bourse.Options) (*bourse.Broker, error) {
	b, err := bourse.NewBroker(ctx, opts)
	if err != nil {
		return nil, err
	}
	srv, err := NewServer(b, ServerOptions{})
	var l net.Listener
	if sockets := accept.SocketsOf(ctx); err == nil && sockets != nil {
		l = sockets.Listen(opts.Dir)
	} else if err == nil {
		l, err = listenIn(opts.Dir, func() { relock(b) })
	}
	if err != nil {
		return nil, errors.Join(errtext.Errorf("open %s: %w", opts.Dir, err), b.Close())
	}
	// Serve may not have begun when b closes, and the socket must be gone before the next owner makes its own.
	backend.PartsOf(b).BeforeClose(func() { _ = l.Close() })
	go func() { _ = srv.Serve(l) }() // ends when b closes
	return b, nil
}
