package pool

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/chans"
	"github.com/boursemq/bourse/internal/clock"
	"github.com/boursemq/bourse/internal/diskhealth"
	"github.com/boursemq/bourse/internal/errtext"
	"github.com/boursemq/bourse/internal/guard"
	"github.com/boursemq/bourse/internal/jobhealth"
	"github.com/boursemq/bourse/internal/jobs/collect"
	"github.com/boursemq/bourse/internal/logging"
	"github.com/boursemq/bourse/internal/meter"
	"github.com/boursemq/bourse/internal/model"
)

// Workers runs and counts the calls of Work of one broker. The broker sets all exported fields before the first call.
type Workers struct {
	Source   backend.Source
	Clock    *clock.Keeper
	Disk     *diskhealth.Meter // nil unless the broker is in this process, and on a disk
	Log      *slog.Logger
	Guard    guard.Guard
	Health   *jobhealth.Monitor
	Draining chan struct{} // closed by Drain, under mu
	Closed   chan struct{} // closed by the broker when Close begins

	Open         func() error // ErrClosed once Close has begun
	HandlerTimes func(model.QueueID) *meter.Stopwatch
	// Read reads the message of a delivery into j, and fails as backend.Receiver.Read does.
	Read func(c backend.Consumer, d *backend.Delivery, j *Job) error
	// Nacked is called after a job has failed, unless its handler has settled it or chosen its backoff.
	Nacked func(j *Job)
	// Backoff returns the delay that the settings of a job give it after this attempt, or jobhealth.NoRetry.
	Backoff func(j *Job) time.Duration
	// HasBacklog reports whether a queue is known to have jobs that wait for a handler. It may wait briefly for another process.
	HasBacklog func(queue string) bool

	awaited  backend.Awaited // the queues of the followers that wait
	handlers atomic.Int64    // the handler goroutines of all Works, see slots.total

	adviseAhead sync.Once // see waitMeter
	warnedMany  logging.Once[collect.Warning]

	mu    sync.Mutex    // guards below; leaf lock
	n     int           // running calls of Work, and those whose leftovers have not had their Grace
	calls []*slots      // of the calls that have subscribed, and not yet returned
	idle  chan struct{} // closed when n drops to 0; nil if nothing waits for that
}

// Assignment has the arguments of a Work. The options are those of bourse.WorkOptions, with defaults filled in.
type Assignment struct {
	Queues  []Weighted // sorted by name
	Handler func(ctx context.Context, delivery any) error

	Concurrency, Prefetch, Priority        int
	Timeout, Grace                         time.Duration
	AutoExtend, AutoPrefetch, WaitForQueue bool

	once   bool // WorkOne
	Pooled bool // the prefetch is the default or automatic, and this is not WorkOne
}

// Describe adds the operation and its queues to err.
func (a *Assignment) Describe(err error) error {
	return errtext.Errorf("work on %s: %w", quoted(a.Queues), err)
}

func (a *Assignment) pool() backend.Pool {
	names := make([]string, len(a.Queues))
	for i, q := range a.Queues {
		names[i] = q.Name
	}
	return backend.NewPool(names...)
}

// Weighted is the name of a queue with its weight.
type Weighted struct {
	Name   string
	Weight int
}

// quoted lists the first few queues for an error text.
func quoted(queues []Weighted) string {
	const maxNames = 3
	var names []string
	for _, q := range queues[:min(len(queues), maxNames)] {
		names = append(names, fmt.Sprintf("%.255q", q.Name))
	}
	switch text := strings.Join(names, ", "); {
	case len(queues) == 0:
		return "queues"
	case len(queues) > maxNames:
		return fmt.Sprintf("%s and %d more", text, len(queues)-maxNames)
	default:
		return text
	}
}

// KeepRunning runs w, which may be nil. It subscribes again after this node has lost its session, or its leadership (see Traits.Resumes).
// It also does after a handover of the bucket, where that blocks for as long as another broker serves.
func (ws *Workers) KeepRunning(ctx context.Context, w *Work) error {
	for w != nil {
		err := w.run()
		lost := errors.Is(err, backend.ErrSessionLost) || ws.Source.Traits().Resumes && errors.Is(err, engine.ErrNotLeader)
		if !lost && (!w.handsOver.Load() || w.askedToStop()) {
			return w.finish(err)
		}
		next, err := ws.resubscribe(ctx, w)
		if next == nil {
			return w.finish(err)
		}
		w = next
	}
	return nil
}

// resubscribe returns the Work of the next session. It retries after a temporary error, as when that session is lost too.
func (ws *Workers) resubscribe(ctx context.Context, before *Work) (*Work, error) {
	for before.ctx.Err() == nil {
		w, err := ws.newWork(ctx, before.ctx, before.Assignment, before.slots)
		if err != nil && chans.IsClosed(ws.Draining) {
			return nil, ws.Open() // nil during Shutdown, which ends this way on a node without a quorum
		}
		if !ws.isTransient(err) || before.ctx.Err() != nil {
			return w, err
		}
		if errors.Is(err, engine.ErrDiskFull) || errors.Is(err, engine.ErrNotLeader) || errors.Is(err, backend.ErrStandby) {
			// The next attempt would fail at once too.
			backoff, end := ws.untilDraining(before.ctx)
			stop := ws.Clock.AfterFunc(time.Second, end)
			<-backoff.Done()
			stop()
			end()
		}
	}
	return nil, nil
}

// untilDraining returns a context that also ends when the broker begins to shut down. In a cluster a call may wait for other nodes
// indefinitely, and Shutdown waits for the Work that makes the call. The caller must call end.
func (ws *Workers) untilDraining(ctx context.Context) (_ context.Context, end context.CancelFunc) {
	if !ws.Source.Traits().Waits {
		return ctx, func() {}
	}
	ctx, cancel := context.WithCancel(ctx)
	go func() { // ends with ctx
		select {
		case <-ws.Draining:
			cancel()
		case <-ctx.Done():
		}
	}()
	return ctx, cancel
}

// Start subscribes, and returns a Work for KeepRunning. If ctx has ended it returns nil and no error.
func (ws *Workers) Start(ctx context.Context, a Assignment) (*Work, error) {
	safe := ws.Guard.Shield(ctx)
	if safe.Err() != nil {
		return nil, nil
	}
	if !ws.add() {
		return nil, a.Describe(ws.drained())
	}
	w, err := ws.newWork(ctx, safe, a, newSlots(ws, a.Concurrency))
	if w == nil {
		ws.remove()
	}
	return w, err
}

// newWork subscribes for one session. safe is ctx, shielded. If it ends, the result is nil and no error.
func (ws *Workers) newWork(ctx, safe context.Context, a Assignment, shared *slots) (*Work, error) {
	if chans.IsClosed(ws.Draining) {
		return nil, a.Describe(ws.drained())
	}
	w := &Work{
		Workers: ws, Assignment: a, ctx: safe, values: backend.ForHandler(context.WithoutCancel(ctx), a.pool()), slots: shared,
		canceled: make(chan struct{}), closing: make(chan struct{}), signal: make(backend.Signal, 1),
	}
	w.collector = w.newCollector()
	w.intake, w.stopIntake = context.WithCancel(safe)
	subscribing, end := ws.untilDraining(safe)
	err := w.subscribe(subscribing)
	end()
	if err != nil && chans.IsClosed(ws.Draining) {
		err = a.Describe(ws.drained())
	}
	if err != nil {
		w.stopIntake()
		if ended := safe.Err(); ended != nil && errors.Is(err, ended) {
			return nil, nil
		}
		return nil, err
	}
	w.testClock.unregister = ws.Clock.Register(clock.Follower{Idle: w.caughtUp, CatchUp: w.awaitCanceledHandlers})
	ws.list(w)
	return w, nil
}

// list makes w the current session of its call. unlist ends the call.
func (ws *Workers) list(w *Work) {
	ws.mu.Lock()
	defer ws.mu.Unlock()
	if w.slots.work.Swap(w) == nil {
		ws.calls = append(ws.calls, w.slots)
	}
}

func (ws *Workers) unlist(call *slots) {
	ws.mu.Lock()
	call.work.Store(nil)
	ws.calls = slices.DeleteFunc(ws.calls, func(s *slots) bool { return s == call })
	ws.mu.Unlock()
	call.hangs.close()
}

// current returns the latest session of each running call.
func (ws *Workers) current() (all []*Work) {
	ws.mu.Lock()
	defer ws.mu.Unlock()
	for _, call := range ws.calls {
		all = append(all, call.work.Load())
	}
	return all
}

// drained returns the error for a Work that cannot start after Drain.
func (ws *Workers) drained() error { return cmp.Or(ws.Disk.Failure(), engine.ErrClosed) }

// Done returns a channel that is closed when no Work is running.
func (ws *Workers) Done() <-chan struct{} {
	ws.mu.Lock()
	defer ws.mu.Unlock()
	if ws.n == 0 {
		return chans.Closed
	}
	if ws.idle == nil {
		ws.idle = make(chan struct{})
	}
	return ws.idle
}

// Leftovers returns how many handlers still run. It is meant for after Drain, since it also counts the idle handlers of a running Work.
func (ws *Workers) Leftovers() int { return int(ws.handlers.Load()) }

// AwaitedQueues returns the queues that calls of Work wait for, sorted.
func (ws *Workers) AwaitedQueues() []string { return ws.awaited.Names() }

// WaitingFor is bourse.Health.WaitingFor.
func (ws *Workers) WaitingFor() string { return describeQueues(ws.awaited.Names()) }

// describeQueues returns a text such as: queue "mail". It is empty if names is.
func describeQueues(names []string) string {
	var queues []Weighted
	for _, name := range names {
		queues = append(queues, Weighted{Name: name})
	}
	switch len(queues) {
	case 0:
		return ""
	case 1:
		return "queue " + quoted(queues)
	}
	return "queues " + quoted(queues)
}

// add counts a running Work, unless the broker is draining.
func (ws *Workers) add() bool {
	ws.mu.Lock()
	defer ws.mu.Unlock()
	if chans.IsClosed(ws.Draining) {
		return false
	}
	ws.n++
	return true
}

func (ws *Workers) remove() {
	ws.mu.Lock()
	defer ws.mu.Unlock()
	ws.n--
	if ws.n == 0 && ws.idle != nil {
		close(ws.idle)
		ws.idle = nil
	}
}

// Drain makes every Work stop, and refuses new ones.
func (ws *Workers) Drain() {
	ws.mu.Lock()
	defer ws.mu.Unlock()
	if !chans.IsClosed(ws.Draining) {
		close(ws.Draining)
	}
}

// RunOnce handles the next message of a's only queue. It tries the shards of a sharded queue in order.
func (ws *Workers) RunOnce(ctx context.Context, a Assignment) error {
	a.once = true
	a.Pooled = false
	a.WaitForQueue = false
	a.Concurrency = 1
	a.Prefetch = 1
	safe := ws.Guard.Shield(ctx)
	names, err := ws.Source.Resolve(safe, a.Queues[0].Name)
	if err != nil {
		return a.Describe(err)
	}
	for _, name := range names {
		one := a
		one.Queues = []Weighted{{name, 1}}
		w, err := ws.Start(ctx, one)
		if w != nil {
			err = w.finish(w.run())
		}
		if err != nil || w != nil && w.handled {
			return err
		}
	}
	return a.Describe(cmp.Or(safe.Err(), backend.ErrEmpty))
}
