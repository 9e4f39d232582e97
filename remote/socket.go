package remote

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"os"
	"path/filepath"
	"sync"
	"time"
)

const (
	// socketName is the name of the socket in a shared directory. Package storage ignores that file.
	socketName = "bourse.sock"
	// lockName is the lock file of package storage.
	lockName = "LOCK"
	// maxSocketPath is the length of a socket path that all systems allow.
	maxSocketPath = 100
)

// viaShortPath calls use with a path that leads to the same socket as path, and fits into a socket address.
func viaShortPath(path string, use func(string) error) error {
	if len(path) <= maxSocketPath {
		return use(path)
	}
	dir, name := filepath.Split(path)
	open, err := os.Open(dir)
	if err != nil {
		return err
	}
	defer open.Close() //nolint:errcheck // it is only a name for the directory
	if alias := fmt.Sprintf("/proc/self/fd/%d", open.Fd()); isDir(alias) {
		return use(filepath.Join(alias, name))
	}
	temp, err := os.MkdirTemp("", "bourse")
	if err != nil {
		return err
	}
	defer os.RemoveAll(temp) //nolint:errcheck // it holds one link
	if err := os.Symlink(dir, filepath.Join(temp, "d")); err != nil {
		return fmt.Errorf("the path is too long for a Unix socket; use a shorter one: %w", err)
	}
	return use(filepath.Join(temp, "d", name))
}

func isDir(path string) bool {
	info, err := os.Stat(path)
	return err == nil && info.IsDir()
}

// dialSocket connects to a socket, or to that of a shared directory.
func dialSocket(ctx context.Context, path string) (conn net.Conn, err error) {
	if isDir(path) {
		path = filepath.Join(path, socketName)
	}
	err = viaShortPath(path, func(short string) error {
		conn, err = new(net.Dialer).DialContext(ctx, "unix", short)
		return err
	})
	if op, ok := errors.AsType[*net.OpError](err); ok {
		err = op.Err // without the alias of the path
	}
	return conn, err
}

// socketCheckInterval is how often an owner checks whether its socket was deleted, for example by a cleaner of temporary files.
const socketCheckInterval = 500 * time.Millisecond

// socketListener keeps a socket in a directory whose lock this process holds, and removes it when it is closed.
type socketListener struct {
	dir    *sharedDir // dir, root and relock do not change
	root   *os.Root
	relock func() // makes the owner create its lock file again

	mu     sync.Mutex // guards the fields below; leaf lock
	inner  *net.UnixListener
	closed bool
}

// listenIn creates the socket of a directory. An existing socket belongs to a dead owner, and is replaced.
func listenIn(path string, relock func()) (net.Listener, error) {
	dir, err := openSharedDir(path)
	if err != nil {
		return nil, err
	}
	l := &socketListener{dir: dir, relock: relock}
	l.root, err = os.OpenRoot(dir.real)
	if err != nil {
		dir.close()
		return nil, err
	}
	if err := l.listenLocked(); err != nil {
		dir.close()
		return nil, errors.Join(err, l.root.Close())
	}
	return l, nil
}

func (l *socketListener) listenLocked() error {
	path, err := l.dir.path()
	if err == nil {
		err = l.remove()
		if errors.Is(err, fs.ErrPermission) {
			err = fmt.Errorf("%w; if several users share the directory, it must not have the sticky bit", err)
		}
	}
	var inner *net.UnixListener
	if err == nil {
		err = viaShortPath(filepath.Join(path, socketName), func(short string) (err error) {
			inner, err = net.ListenUnix("unix", &net.UnixAddr{Name: short, Net: "unix"})
			return err
		})
	}
	if err != nil {
		return fmt.Errorf("create its socket: %w", err)
	}
	inner.SetUnlinkOnClose(false) // unlinking would use the temporary short path
	if err := grantLikeLock(l.root); err != nil {
		return errors.Join(err, l.remove(), inner.Close())
	}
	if l.inner != nil {
		_ = l.inner.Close() // its socket file is gone
	}
	l.inner = inner
	return nil
}

func (l *socketListener) remove() error {
	if err := l.root.Remove(socketName); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return nil
}

func (l *socketListener) current() *net.UnixListener {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.inner
}

func (l *socketListener) Addr() net.Addr { return l.current().Addr() }

func (l *socketListener) Accept() (net.Conn, error) {
	for {
		inner := l.current()
		_ = inner.SetDeadline(time.Now().Add(socketCheckInterval)) // if the listener is closed, Accept reports it
		if conn, err := inner.Accept(); !errors.Is(err, os.ErrDeadlineExceeded) {
			return conn, err
		}
		if _, err := l.root.Lstat(lockName); errors.Is(err, fs.ErrNotExist) {
			l.relock()
		}
		if err := l.replaceIfDeleted(); err != nil {
			return nil, err
		}
	}
}

func (l *socketListener) replaceIfDeleted() error {
	l.mu.Lock()
	defer l.mu.Unlock()
	if _, err := l.root.Lstat(socketName); l.closed || !errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	return l.listenLocked()
}

func (l *socketListener) Close() error {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.closed {
		return nil
	}
	l.closed = true
	l.dir.close()
	return errors.Join(l.remove(), l.inner.Close(), l.root.Close())
}
