// Package app is the program that each process of a fault run executes. It opens a broker or a client, runs the workloads of a Plan, takes
// orders, and reports what it sees. It is the same in a synctest bubble and in a real process: Env has what differs.
package app

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/lni/vfs"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/amqp"
	"github.com/boursemq/bourse/remote"
	"github.com/boursemq/bourse/replicate"
	"github.com/boursemq/bourse/replicate/test/internal/faults/history"
	"github.com/boursemq/bourse/storage"
)

// The roles of package history.
const (
	Single = history.Single
	Shared = history.Shared
	Node   = history.Node
	Client = history.Client
)

// Args are the arguments of one process.
type Args struct {
	Process, Member int // see history.Event
	Role            history.Role
	Dir             string
	Config          replicate.Config // of a node, without Dir
	IP              netip.Addr
	HostName        string // of a real process
	Plan            Plan
	Mode            Mode

	Replace     bool          // a node calls replicate.Replace first
	Late        time.Duration // how long after its start a node opens its broker
	ClockError  time.Duration // of its wall clock
	NoReadAhead bool          // a node reads each record from its disk
	NoOnFailure bool          // a node lacks that option, and the process learns of a failure from its broker
	Stranger    bool          // a misconfigured node, which only tries a publish that must not be confirmed
}

// Env is the world as a process sees it. Only Emit and Exit are required; the default of the others is the operating system.
type Env struct {
	Emit func(Output) // may be called concurrently
	Exit func(Exit)   // ends the process at once, as far as others can tell; it may return

	Listen func(network, address string) (net.Listener, error)
	Dial   func(ctx context.Context, address string) (net.Conn, error)
	Lookup func(host string) ([]netip.Addr, error)

	FS           storage.FS // of the log
	RaftFS       vfs.FS     // of Dragonboat
	SegmentBytes int
	DiskSpace    func(dir string) (free, total int64, err error)
	Bucket       bourse.Bucket // for Plan.Offsite; all processes have the same store
	Dead         func() bool   // whether the process counts as killed although its goroutines still run
}

// Output is one of an event, or the reply to an order.
type Output struct {
	Event *history.Event `json:",omitzero"`
	Reply *Reply         `json:",omitzero"`
}

// Exit says why a process has ended.
type Exit struct {
	Reason Reason
	Text   string
}

// Reason is a kind of Exit.
type Reason string

// The reasons.
const (
	Stopped    Reason = "stopped"     // on order; Text is the error of the shutdown
	Killed     Reason = "killed"      // from outside
	Crashed    Reason = "crashed"     // by a panic
	Refused    Reason = "refused"     // the broker has not opened
	BadData    Reason = "bad data"    // the node has found its data stale or corrupt
	Removed    Reason = "removed"     // from its cluster, on request
	Replaced   Reason = "replaced"    // by its cluster, since it was away for too long
	Poisoned   Reason = "poisoned"    // by a job
	BadRelease Reason = "bad release" // by itself, see Mode.BadRelease
	AtStep     Reason = "at step"     // of a revival, on order
)

type app struct {
	Args
	env   Env
	log   *slog.Logger
	clock *steppedClock
	modes modes
	traps traps

	node   atomic.Pointer[replicate.Node]
	broker *bourse.Broker // set before opened is closed, like the servers
	opened chan struct{}
	failed chan error // gets the failure of the node; capacity 1
	server *remote.Server
	amqp   *amqp.Server

	stopping   atomic.Bool
	denied     atomic.Bool  // it has been refused a new token, so calls may fail with remote.ErrDenied
	consumers  atomic.Int64 // numbers the subscriptions
	held       atomic.Pointer[bourse.Delivery]
	dieAt      atomic.Pointer[string]
	publishing atomic.Int64 // the goroutines that may still publish
	load       measuredLoad
	running    sync.WaitGroup // all goroutines, which end with the context of Run
}

// Run runs the process until it is told to stop or ends by itself. To kill it, end ctx.
func Run(ctx context.Context, args Args, env Env, orders <-chan Order) Exit {
	a := &app{Args: args, env: env, clock: &steppedClock{start: time.Now()}, opened: make(chan struct{})}
	a.failed = make(chan error, 1)
	a.env.Exit = func(exit Exit) { // The director notices the end only at its next poll.
		a.emit(history.Event{Kind: history.Stops})
		env.Exit(exit)
	}
	a.log = slog.New(slog.NewTextHandler(logWriter{a}, &slog.HandlerOptions{ReplaceAttr: withoutTime}))
	a.clock.step.Store(int64(args.ClockError))
	a.modes.set(args.Mode)
	ctx, cancel := context.WithCancel(ctx)
	defer a.running.Wait()
	defer cancel()
	stop := make(chan StopMethod, 1)
	a.running.Go(func() { a.takeOrders(ctx, orders, stop) })

	if err := a.open(ctx); errors.Is(err, replicate.ErrRemoved) {
		return Exit{Reason: Removed}
	} else if a.hasFailed(err) {
		return a.awaitFailure(ctx, err)
	} else if err != nil {
		return Exit{Reason: Refused, Text: err.Error()}
	}
	a.startWorkloads(ctx)
	if a.NoOnFailure {
		a.running.Go(func() { a.watchLiveness(ctx) })
	}
	close(a.opened)

	var removed <-chan struct{}
	if node := a.node.Load(); node != nil {
		removed = node.Removed()
	}
	select {
	case <-ctx.Done():
		_ = a.shutDown(Close) // nobody is left to hear of it
		return Exit{Reason: Killed}
	case method := <-stop:
		return Exit{Reason: Stopped, Text: errorText(a.shutDown(method))}
	case err := <-a.failed:
		return a.endAfterFailure(ctx, err)
	case <-removed:
		_ = a.shutDown(Shutdown) // the node is doing the same
		if a.node.Load().Replaced() {
			return Exit{Reason: Replaced}
		}
		return Exit{Reason: Removed}
	}
}

// StopMethod is how a process is shut down.
type StopMethod string

// The methods.
const (
	Close        StopMethod = "Close"
	Shutdown     StopMethod = "Shutdown"
	ServersFirst StopMethod = "ServersFirst" // Shutdown of the servers, and then of the broker
)

// shutDown leaves the workloads running, so that their calls meet a broker that is closing.
func (a *app) shutDown(method StopMethod) error {
	a.stopping.Store(true)
	a.emit(history.Event{Kind: history.Stops})
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	var errs []error
	if method == ServersFirst && a.server != nil {
		errs = append(errs, a.server.Shutdown(ctx), a.amqp.Shutdown(ctx))
	}
	if method != Close {
		errs = append(errs, a.broker.Shutdown(ctx))
	}
	errs = append(errs, a.broker.Close())
	if a.amqp != nil {
		errs = append(errs, a.amqp.Shutdown(ctx))
	}
	err := errors.Join(errs...)
	if !errors.Is(err, bourse.ErrStorage) { // the node has failed, or has left its log open, which is as good as a crash
		a.emit(history.Event{Kind: history.Closed, Text: errorText(err)})
	}
	return err
}

// emit reports an event. Its time is now, unless it has one.
func (a *app) emit(e history.Event) {
	if e.At.IsZero() {
		e.At = time.Now()
	}
	e.Process = a.Process
	e.Member = a.Member
	a.env.Emit(Output{Event: &e})
}

func (a *app) wrongf(format string, args ...any) {
	a.emit(history.Event{Kind: history.Wrong, Text: fmt.Sprintf(format, args...)})
}

// faultErrors are what the manual says that calls may return while something is down, full or closing.
var faultErrors = []error{
	context.Canceled, context.DeadlineExceeded, bourse.ErrClosed, bourse.ErrNoQuorum, bourse.ErrUnknownOutcome, bourse.ErrDiskFull,
	bourse.ErrMemoryFull, bourse.ErrQueueFull, bourse.ErrStaleDelivery, bourse.ErrUnknownDelivery, remote.ErrDisconnected,
}

// otherDataErrors are what calls may return when another broker answers.
var otherDataErrors = []error{remote.ErrOtherBroker, bourse.ErrNotFound, bourse.ErrUnroutable}

// expect reports an error that no fault explains.
func (a *app) expect(call string, err error) {
	is := func(target error) bool { return errors.Is(err, target) }
	switch {
	case err == nil || slices.ContainsFunc(faultErrors, is):
	case a.hasFailed(err):
	case is(remote.ErrDenied) && a.denied.Load():
	case a.stopping.Load() && strings.Contains(err.Error(), "handlers still run"):
		// The handlers ignore their own context, so one that waits for a majority outlasts the grace period of a shutdown.
	case is(bourse.ErrStorage) && (a.modes.get().Unreadable || a.stopping.Load() && strings.Contains(err.Error(), "the disk hangs")):
	case slices.ContainsFunc(otherDataErrors, is) && a.modes.get().OtherData:
	default:
		a.wrongf("%s has failed: %v", call, err)
	}
}

// retryPause is the time between a failed call and the next attempt.
const retryPause = 500 * time.Millisecond

// sleep reports whether ctx has outlasted the time d.
func sleep(ctx context.Context, d time.Duration) bool {
	if d > 0 { // a timer that is due at once can crash the race detector in a bubble
		select {
		case <-time.After(d):
		case <-ctx.Done():
		}
	}
	return ctx.Err() == nil
}

// keepCalling calls f again whenever it returns, until ctx ends.
func (a *app) keepCalling(ctx context.Context, call string, f func() error) {
	for ctx.Err() == nil {
		a.expect(call, f())
		sleep(ctx, retryPause)
	}
}

// retry calls f until it succeeds or ctx ends, and returns its last error.
func retry(ctx context.Context, f func() error) error {
	for {
		err := f()
		if err == nil || !sleep(ctx, retryPause) {
			return err
		}
	}
}

func errorText(err error) string {
	if err == nil {
		return ""
	}
	return err.Error()
}

// logWriter turns log records into events.
type logWriter struct{ app *app }

func (w logWriter) Write(record []byte) (int, error) {
	text := strings.TrimSpace(string(record))
	w.app.emit(history.Event{Kind: history.Log, Text: text})
	if strings.Contains(text, "taken over the shared directory") {
		w.app.emit(history.Event{Kind: history.Owns})
	}
	return len(record), nil
}

func withoutTime(_ []string, attr slog.Attr) slog.Attr {
	if attr.Key == slog.TimeKey {
		return slog.Attr{}
	}
	return attr
}
