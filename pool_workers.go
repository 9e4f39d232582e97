package bourse

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"sync"
	"time"

	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/chans"
	"github.com/boursemq/bourse/internal/clock"
	"github.com/boursemq/bourse/internal/guard"
	"github.com/boursemq/bourse/internal/meter"
)

// workEnv is what a Work needs of its broker.
type workEnv struct {
	source   backend.Source
	follower backend.Follower
	clock    *clock.Keeper
	log      *slog.Logger
	guard    guard.Guard
	draining chan struct{} // closed by workers.drain

	open         func() error // ErrClosed once Close has begun
	handlerTimes func(queueID) *meter.Stopwatch
	// read reads the message of a delivery, and fails as backend.Receiver.Read does.
	read func(backend.Consumer, backend.Delivery) (job, error)
}

// workers runs the calls of Work of one broker.
type workers struct {
	workEnv

	mu      sync.Mutex    // guards below; leaf lock
	n       int           // calls of Work that are running
	idle    chan struct{} // closed when n is 0; nil: nothing waits for that
	drained bool          // draining is closed
}

// assignment is what a Work was asked to do. Its options are those of WorkOptions, with their defaults filled in.
type assignment struct {
	queues  []weighted // by name
	handler func(ctx context.Context, delivery any) error

	concurrency, prefetch, priority int
	timeout, grace                  time.Duration
	autoExtend                      bool

	once   bool // WorkOne
	pooled bool // the default prefetch, and not WorkOne
}

func (a *assignment) describe(err error) error {
	return errorf("work on %s: %w", quoted(a.queues), err)
}

// weighted is the name of a queue with its weight.
type weighted struct {
	name   string
	weight int
}

// quoted names queues for an error: the first few of them.
func quoted(queues []weighted) string {
	const most = 3
	var names []string
	for _, q := range queues[:min(len(queues), most)] {
		names = append(names, fmt.Sprintf("%.255q", q.name))
	}
	switch text := strings.Join(names, ", "); {
	case len(queues) == 0:
		return "queues"
	case len(queues) > most:
		return fmt.Sprintf("%s and %d more", text, len(queues)-most)
	default:
		return text
	}
}

// keepRunning runs w, which may be nil. Where all nodes of a cluster take calls it begins again after this node has lost its session.
func (ws *workers) keepRunning(ctx context.Context, w *work) (err error) {
	for w != nil {
		if err = w.run(); !errors.Is(err, backend.ErrCutOff) && !(ws.source.Traits().Resumes && errors.Is(err, ErrNotLeader)) {
			return err
		}
		for before := w; ; { // again if the session is lost while it subscribes
			w, err = ws.start(ctx, before.assignment)
			if err != nil && ws.isDraining() {
				return ws.open() // nil in a Shutdown, which a node without the others ends like this
			}
			if !errors.Is(err, backend.ErrCutOff) && !errors.Is(err, ErrUnknownOutcome) || before.ctx.Err() != nil {
				break
			}
		}
	}
	return err
}

// untilDraining returns a context that also ends when the broker begins to shut down. In a cluster a call may wait for
// the other nodes, and Shutdown waits for the Work that makes it. end must be called.
func (ws *workers) untilDraining(ctx context.Context) (_ context.Context, end context.CancelFunc) {
	if !ws.source.Traits().Waits {
		return ctx, func() {}
	}
	ctx, cancel := context.WithCancel(ctx)
	go func() { // ends with ctx
		select {
		case <-ws.draining:
			cancel()
		case <-ctx.Done():
		}
	}()
	return ctx, cancel
}

// start subscribes. It returns nil without an error if ctx has ended.
func (ws *workers) start(ctx context.Context, a assignment) (*work, error) {
	safe := ws.guard.Shield(ctx)
	if safe.Err() != nil {
		return nil, nil
	}
	if !ws.count() {
		return nil, a.describe(ErrClosed)
	}
	w := &work{
		workers: ws, assignment: a, ctx: safe, from: context.WithoutCancel(ctx), told: make(chan struct{}), over: make(chan struct{}),
	}
	w.intake, w.stopIntake = context.WithCancel(safe)
	subscribing, end := ws.untilDraining(safe)
	err := w.subscribe(subscribing)
	end()
	if err != nil && ws.isDraining() {
		err = a.describe(ErrClosed)
	}
	if err != nil {
		w.stopIntake()
		ws.uncount()
		if ended := safe.Err(); ended != nil && errors.Is(err, ended) {
			return nil, nil
		}
		return nil, err
	}
	w.unregister = ws.clock.Register(clock.Follower{Idle: w.caughtUp})
	return w, nil
}

// isDraining reports whether the broker has begun to shut down.
func (ws *workers) isDraining() bool {
	ws.mu.Lock()
	defer ws.mu.Unlock()
	return ws.drained
}

// done returns a channel that is closed when no Work is running.
func (ws *workers) done() <-chan struct{} {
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

// count counts a Work as running, unless the broker is draining. uncount is its end.
func (ws *workers) count() bool {
	ws.mu.Lock()
	defer ws.mu.Unlock()
	if ws.drained {
		return false
	}
	ws.n++
	return true
}

func (ws *workers) uncount() {
	ws.mu.Lock()
	defer ws.mu.Unlock()
	ws.n--
	if ws.n == 0 && ws.idle != nil {
		close(ws.idle)
		ws.idle = nil
	}
}

// drain makes every Work stop, and refuses new ones.
func (ws *workers) drain() {
	ws.mu.Lock()
	defer ws.mu.Unlock()
	if !ws.drained {
		ws.drained = true
		close(ws.draining)
	}
}

// runOnce handles the next message of the one queue of a. Of a queue with shards it tries one after the other.
func (ws *workers) runOnce(ctx context.Context, a assignment) error {
	a.once, a.pooled, a.concurrency, a.prefetch = true, false, 1, 1
	safe := ws.guard.Shield(ctx)
	names, err := ws.source.Resolve(safe, a.queues[0].name, false)
	if err != nil {
		return a.describe(err)
	}
	for _, name := range names {
		one := a
		one.queues = []weighted{{name, 1}}
		w, err := ws.start(ctx, one)
		if w != nil {
			err = w.run()
		}
		if err != nil || w != nil && w.handled {
			return err
		}
	}
	return a.describe(cmp.Or(safe.Err(), ErrEmpty))
}
