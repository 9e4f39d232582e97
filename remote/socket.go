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
)

const (
	// socketName is the socket of a shared directory. Package storage does not take it for data.
	socketName = "bourse.sock"
	// maxSocketPath is what all systems allow.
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

// listenIn creates the socket of a directory whose lock this process holds, so any socket that is there belongs to a dead owner.
func listenIn(dir string) (_ net.Listener, err error) {
	root, err := os.OpenRoot(dir)
	if err != nil {
		return nil, err
	}
	l := &socketListener{root: root}
	if err = root.Remove(socketName); errors.Is(err, fs.ErrNotExist) || err == nil {
		err = viaShortPath(filepath.Join(dir, socketName), func(short string) (err error) {
			l.UnixListener, err = net.ListenUnix("unix", &net.UnixAddr{Name: short, Net: "unix"})
			return err
		})
	}
	if err != nil {
		return nil, errors.Join(fmt.Errorf("create its socket: %w", err), root.Close())
	}
	l.SetUnlinkOnClose(false) // it would go by the alias
	if err := grantLikeLock(root); err != nil {
		return nil, errors.Join(err, l.Close())
	}
	return l, nil
}

// socketListener removes its socket when it is closed.
type socketListener struct {
	*net.UnixListener
	root *os.Root
	once sync.Once
}

func (l *socketListener) Close() (err error) {
	l.once.Do(func() { err = errors.Join(l.root.Remove(socketName), l.UnixListener.Close(), l.root.Close()) })
	return err
}
