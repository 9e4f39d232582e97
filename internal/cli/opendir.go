package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/remote"
)

// dirFunc runs a command on the directory of one virtual host, and returns the exit status.
type dirFunc func(ctx context.Context, dir string, out io.Writer) (int, error)

// brokerFunc runs a command on a broker, and returns the exit status.
type brokerFunc = func(context.Context, *bourse.Broker) (int, error)

// opener is open or openAtRest.
type opener func(ctx context.Context, dir string, as bourse.LocalOptions, f brokerFunc) (int, error)

// readOnly returns a dirFunc that runs f like useReadOnly, but opens the directory with openAtRest.
func readOnly(f func(context.Context, *bourse.Broker, io.Writer) (int, error)) dirFunc {
	return func(ctx context.Context, dir string, out io.Writer) (int, error) {
		scan := func(ctx context.Context, b *bourse.Broker) (int, error) { return f(ctx, b, out) }
		return openOrJoin(ctx, dir, func() (int, error) { return openAtRest(ctx, dir, bourse.LocalOptions{ReadOnly: true}, scan) },
			func(conn *connection) (int, error) { return conn.run(ctx, scan) })
	}
}

// useReadOnly runs f on the directory opened read-only or, if the directory is shared and in use, through its owner.
func useReadOnly(ctx context.Context, dir string, f func(context.Context, *bourse.Broker) (int, error)) (int, error) {
	return use(ctx, dir, bourse.LocalOptions{ReadOnly: true}, f)
}

// use is like open, but if the directory is shared and in use, it runs f through the owner.
func use(ctx context.Context, dir string, as bourse.LocalOptions, f func(context.Context, *bourse.Broker) (int, error)) (int, error) {
	return openOrJoin(ctx, dir, func() (int, error) { return open(ctx, dir, as, f) },
		func(conn *connection) (int, error) { return conn.run(ctx, f) })
}

// explainDirInUse adds advice to ErrDirInUse, for a command that cannot work through a connection.
func explainDirInUse(err error) error {
	if errors.Is(err, bourse.ErrDirInUse) {
		return fmt.Errorf("%w; %s: stop every process that uses it", err, needsFiles)
	}
	return err
}

// refuseNodeDir returns an error that points to bourse-node if dir belongs to a cluster node. It recognizes such a directory by the files
// of either of the Raft log stores of package replicate.
func refuseNodeDir(dir string) error {
	has := func(name string) bool {
		_, err := os.Lstat(filepath.Join(dir, name))
		return err == nil
	}
	if has("FORMAT") || !has("raft+log") && !has("dragonboat.ds") {
		return nil
	}
	return fmt.Errorf("%s is the directory of a cluster node: reach a running node with -at, and use bourse-node for a stopped one "+
		"(to get it: git clone https://github.com/boursemq/bourse && go install -C bourse/replicate ./cmd/bourse-node)", dir)
}

// explainMissingFormat says why dir has no file FORMAT. A restore of several virtual hosts leaves the name in lower case.
func explainMissingFormat(dir string, err error) error {
	for _, name := range []string{"RESTORING", "restoring"} {
		if _, missing := os.Lstat(filepath.Join(dir, name)); missing == nil {
			return fmt.Errorf("%s has %q, so a restore into it has not finished; unless that is still running, restore again", dir, name)
		}
	}
	return fmt.Errorf("%s is not the directory of a broker: %w", dir, err)
}

// open opens the directory, which must exist, and runs f. Without an error it returns the status of f.
func open(ctx context.Context, dir string, as bourse.LocalOptions, f brokerFunc) (int, error) {
	return openWithClock(ctx, dir, as, nil, f)
}

// openAtRest is open for a command that scans messages, since Browse misses those that change state. The broker's clock stands still, and f
// runs once all that is overdue has happened. f must not wait for a timer of the broker.
func openAtRest(ctx context.Context, dir string, as bourse.LocalOptions, f brokerFunc) (int, error) {
	stopped := bourse.NewTestClock(time.Now())
	return openWithClock(ctx, dir, as, stopped, func(ctx context.Context, b *bourse.Broker) (int, error) {
		atRest := make(chan struct{})
		go func() { // It ends at the latest when the broker is closed.
			defer close(atRest)
			stopped.Advance(0)
		}()
		select {
		case <-atRest:
			return f(ctx, b)
		case <-ctx.Done():
			return exitError, ctx.Err()
		}
	})
}

func openWithClock(ctx context.Context, dir string, as bourse.LocalOptions, clock bourse.Clock, f brokerFunc) (status int, err error) {
	if err := refuseNodeDir(dir); err != nil {
		return exitError, err
	}
	if _, err := os.Stat(filepath.Join(dir, "FORMAT")); errors.Is(err, os.ErrPermission) {
		return exitError, fmt.Errorf("%w; run this as the user who owns %s", err, dir)
	} else if err != nil {
		return exitError, explainMissingFormat(dir, err)
	}
	as.Logger = cmp.Or(as.Logger, silent)
	engine, err := bourse.NewLocalEngine(dir, as)
	var b *bourse.Broker
	if err == nil {
		// Only the program knows whether its schedules are still wanted, so the CLI does not run them.
		b, err = bourse.NewBroker(ctx, bourse.Options{Engine: engine, Clock: clock, ScheduleWait: bourse.MaxDelay, Logger: silent})
	}
	if err != nil {
		return statusOf(err), err
	}
	status, err = f(ctx, b)
	if closed := b.Close(); closed != nil && err == nil {
		return exitError, closed
	}
	return status, err
}

// openOrJoin calls offline, and if that finds the directory in use, calls joined with a connection to its owner. The command never becomes
// an owner that others connect to: it would impose its default limits on them, and then exit at once.
func openOrJoin(ctx context.Context, dir string, offline func() (int, error), joined func(*connection) (int, error)) (int, error) {
	for began := time.Now(); ; {
		status, inUse := offline()
		if !errors.Is(inUse, bourse.ErrDirInUse) {
			return status, inUse
		}
		b, err := remote.Dial(ctx, "unix:"+dir, remote.Options{Logger: silent})
		if err != nil {
			return exitError, err
		}
		conn := newConnection(b, dir)
		cause := conn.disconnectCause()
		if cause == nil {
			defer conn.close()
			conn.reached = true
			return joined(conn)
		}
		conn.close()
		if strings.HasSuffix(cause.Error(), os.ErrPermission.Error()) {
			return exitError, fmt.Errorf("%w, and its socket admits only those who may write it: %w", inUse, cause)
		}
		if time.Since(began) >= dirWait || !pause(ctx, connectionPoll) {
			return exitError, fmt.Errorf("%w; -at reaches a running program that serves admin.Handler, and commands work on a directory "+
				"in use if the program opens it with remote.Share (its socket: %w)", inUse, cause)
		}
	}
}
