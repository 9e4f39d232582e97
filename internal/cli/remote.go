package cli

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"time"
	"unicode"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/remote"
)

// These are variables so that tests can shorten them.
var (
	// dirWait is how long a command waits for a locked directory to become free or for its owner to answer. Both are briefly impossible
	// while the owner changes.
	dirWait = time.Second
	// reconnectWait is how long a command tolerates a lost connection.
	reconnectWait = 3 * time.Second
)

const connectionPoll = 25 * time.Millisecond

// connection is a broker in another process, reached through package remote. That package waits for a server indefinitely, so this type
// adds the timeouts that a command needs. It is not safe for concurrent use.
type connection struct {
	b       *bourse.Broker
	where   string              // for errors
	reached bool                // a server has answered at least once
	handler func() http.Handler // creates the handler on first use
}

func newConnection(b *bourse.Broker, where string) *connection {
	return &connection{b: b, where: where, handler: sync.OnceValue(func() http.Handler { return ownHandler(b) })}
}

var hostAndPort = regexp.MustCompile(`^(\[[\w:.%-]+\]|[\w.-]*):\d+$`)

// isServed reports whether the value of -at is a list of host:port.
func isServed(at string) bool {
	all := strings.FieldsFunc(at, func(r rune) bool { return r == ',' || unicode.IsSpace(r) }) // as remote.Dial does
	other := func(one string) bool { return !hostAndPort.MatchString(one) }
	return len(all) > 0 && !slices.ContainsFunc(all, other) && !strings.HasPrefix(at, "unix:")
}

// isShared reports whether the value of -at names a shared directory or its socket. Any other socket is assumed to serve HTTP.
func isShared(at string) bool {
	path, ok := strings.CutPrefix(at, "unix:")
	if !ok {
		return false
	}
	info, err := os.Stat(path)
	return err == nil && info.IsDir() || filepath.Base(path) == "bourse.sock"
}

// dials reports whether -at is an address of package remote, and not of admin.Handler.
func (c *call) dials() bool { return isServed(c.at) || isShared(c.at) }

// dial connects to -at. Like remote.Dial, it succeeds even if no server answers.
func (c *call) dial() (*connection, error) {
	if isServed(c.at) && c.token == "" { // it is read once, since the file may be a pipe
		var err error
		c.token, err = c.credential(tokenSource)
		if err == nil && c.token == "" {
			c.token, err = c.tokenFromSecret()
		}
		if err != nil {
			return nil, err
		} else if c.token == "" {
			return nil, errors.New("-at HOST:PORT needs a token from bourse token, in " + tokenSource.String() +
				"; for the HTTP API write -at http://HOST:PORT/PREFIX")
		}
	}
	ctx, cancel := withTimeout(c.ctx, c.timeout)
	defer cancel()
	if c.name == "cluster" { // it has to work without a majority
		ctx = backend.ForOperator(ctx)
	}
	b, err := remote.Dial(ctx, c.at, remote.Options{Token: c.token, NewToken: c.tokenRereader(), Logger: silent})
	if invalid, ok := errors.AsType[*bourse.InvalidError](err); ok && invalid.Field == "Options.Token" {
		return nil, fmt.Errorf("the token in %s %s", c.origin(tokenSource), invalid.Reason)
	} else if errors.Is(err, remote.ErrDisconnected) {
		return nil, fmt.Errorf("%w from %s: %w", errUnreachable, c.at, context.Cause(ctx))
	} else if err != nil {
		return nil, err
	}
	return newConnection(b, c.at), nil
}

// withTimeout returns a context that ends after the value of -timeout.
func withTimeout(ctx context.Context, timeout time.Duration) (context.Context, context.CancelFunc) {
	if timeout == 0 {
		return context.WithCancel(ctx)
	}
	return context.WithTimeoutCause(ctx, timeout, fmt.Errorf("-timeout of %v has expired", timeout))
}

// close ignores the error, because each call has reported its own outcome.
func (conn *connection) close() { _ = conn.b.Close() }

// closeBy is close, but returns at the deadline of ctx, since a server that has stopped answering would delay it.
func (conn *connection) closeBy(ctx context.Context) {
	var late <-chan time.Time
	if deadline, ok := ctx.Deadline(); ok {
		late = time.After(max(time.Until(deadline), connectionPoll))
	}
	closed := make(chan struct{})
	go func() { // ends when the client gives up on its server; the process may end before that
		defer close(closed)
		conn.close()
	}()
	select {
	case <-closed:
	case <-late:
	}
}

// disconnectCause returns why there is no connection, or nil. A server that is not ready, such as a node without a quorum, still answers.
func (conn *connection) disconnectCause() error {
	if why, ok := strings.CutPrefix(conn.b.Health().WhyNotReady, "not connected to a server: "); ok {
		return errors.New(strings.TrimPrefix(why, conn.where+": "))
	}
	return nil
}

// watch returns a context that also ends when the connection has been lost for reconnectWait. It fails if no server has ever been reached.
func (conn *connection) watch(ctx context.Context) (_ context.Context, stop func(), _ error) {
	if err := conn.disconnectCause(); err != nil && !conn.reached {
		return nil, nil, err
	}
	conn.reached = true
	ctx, cancel := context.WithCancelCause(ctx)
	go func(wait time.Duration) { // ends with ctx; nothing waits for it
		for last := time.Now(); pause(ctx, connectionPoll); {
			if err := conn.disconnectCause(); err == nil {
				last = time.Now()
			} else if time.Since(last) >= wait {
				cancel(fmt.Errorf("the broker has stopped or cannot be reached, and no other process has taken over (%w)", err))
			}
		}
	}(reconnectWait)
	return ctx, func() { cancel(nil) }, nil
}

var errNoResponse = errors.New("the broker has stopped answering")

// answers reports whether the server still answers.
func (conn *connection) answers(ctx context.Context) bool {
	ctx, cancel := context.WithTimeout(ctx, statsTimeout)
	defer cancel()
	_, err := conn.b.QueueStatsContext(ctx, bourse.ParkingQueue)
	return err == nil
}

// run calls f with the broker, and cancels f if the connection is lost.
func (conn *connection) run(ctx context.Context, f func(context.Context, *bourse.Broker) (int, error)) (int, error) {
	ctx, stop, err := conn.watch(ctx)
	if err != nil {
		return exitError, fmt.Errorf("%w from %s: %w", errUnreachable, conn.where, err)
	}
	defer stop()
	defer context.AfterFunc(ctx, conn.close)() // for the calls that take no context
	status, err := f(ctx, conn.b)
	if err != nil && ctx.Err() != nil || errors.Is(err, errNoResponse) {
		return exitError, fmt.Errorf("%w from %s: %w", errUnreachable, conn.where, firstError(context.Cause(ctx), err))
	}
	return status, err
}

// statsTimeout is how long statsOf waits for a server whose connection seems intact, as when its process is suspended.
const statsTimeout = 5 * time.Second

func statsOf(ctx context.Context, b *bourse.Broker) (bourse.Stats, error) {
	brief, cancel := context.WithTimeout(ctx, statsTimeout)
	defer cancel()
	all, err := b.StatsContext(brief)
	if err != nil && !errors.Is(err, remote.ErrDenied) && ctx.Err() == nil {
		return all, fmt.Errorf("%w: %w", errNoResponse, err)
	}
	return all, err
}

// RoundTrip serves a request with an admin.Handler in this process. It waits for a connection, and repeats a GET that has lost it.
func (conn *connection) RoundTrip(r *http.Request) (*http.Response, error) {
	ctx, stop, err := conn.watch(r.Context())
	if err != nil {
		return nil, err
	}
	defer stop()
	done := make(chan *http.Response, 1)
	// The goroutine ends with ctx or, if it is in a call without a context, when the connection is closed. Nothing waits for it then.
	go func() { done <- conn.respond(r.WithContext(ctx)) }()
	select {
	case response := <-done:
		if response != nil {
			return response, nil
		}
	case <-ctx.Done():
	}
	return nil, firstError(context.Cause(ctx), errNoResponse)
}

// respond serves r, and returns nil if the connection was lost and the response cannot be trusted.
func (conn *connection) respond(r *http.Request) *http.Response {
	for ctx := r.Context(); ; {
		if conn.disconnectCause() == nil {
			response, _ := inProcess{conn.handler()}.RoundTrip(r) // it has no errors
			failed := response.StatusCode >= http.StatusInternalServerError
			switch {
			case failed && ctx.Err() != nil:
				return nil
			case r.Method != http.MethodGet:
				return response
			case failed && conn.disconnectCause() != nil: // ask the next server
			case conn.answers(ctx):
				return response
			default:
				return nil
			}
		}
		if !pause(ctx, connectionPoll) {
			return nil
		}
	}
}
