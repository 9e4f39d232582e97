package shortage

import (
	"cmp"
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/boursemq/bourse/internal/chans"
	"github.com/boursemq/bourse/replicate/internal/chansync"
)

const (
	retryPause = 10 * time.Millisecond

	// callerTimeout limits the waits on the goroutine of a program's call that has no context.
	callerTimeout = 30 * time.Second

	// longWait is the time after which a wait shows a shortage by itself. A log on a nearly full disk often waits for a checkpoint.
	longWait = time.Second

	// While a shortage lasts, Run probes at this interval. It is over after so many good probes in a row, since descriptors come and go.
	probeInterval = 250 * time.Millisecond
	goodProbes    = 4
)

// Watch is where the shortages of a node go. Its methods may be called concurrently. A nil Watch, as in a tool that reads a stopped
// directory, waits too, but reports nothing.
type Watch struct {
	probe  func() error
	report func(cause error)
	wake   chan struct{} // sent by Suspect, received by Run; capacity 1

	running atomic.Bool    // set by Begin
	lasts   atomic.Bool    // a shortage is reported
	probing chansync.Mutex // many probes at once would cause a shortage themselves

	mu      sync.Mutex // guards waiters
	waiters map[*waiter]bool
}

// waiter is a call that waits for the end of a shortage.
type waiter struct {
	cause   error
	since   time.Time
	endless bool // nothing but the end of the shortage ends it
}

// New returns the watch of a node. probe tries to create files. report is told the cause while a shortage lasts, and nil when it is over.
func New(probe func() error, report func(cause error)) *Watch {
	return &Watch{probe: probe, report: report, wake: make(chan struct{}, 1), waiters: map[*waiter]bool{}}
}

// Begin says that the node has started, so that Outlast no longer runs on the goroutine of the program.
func (w *Watch) Begin() { w.running.Store(true) }

// Retry calls try until its error is no shortage. If ctx ends first, it returns the last error of try.
func (w *Watch) Retry(ctx context.Context, try func() error) error {
	err := try()
	if !Is(err) {
		return err
	}
	return w.wait(ctx, &waiter{cause: err}, try)
}

// Briefly is Retry for a call of the program that has no context. It waits for at most 30 seconds.
func (w *Watch) Briefly(try func() error) error {
	err := try()
	if !Is(err) {
		return err
	}
	ctx, cancel := context.WithTimeout(context.Background(), callerTimeout)
	defer cancel()
	return w.wait(ctx, &waiter{cause: err}, try)
}

// Outlast is Retry for a goroutine of the node that cannot give up, not even when the node closes. Before Begin it is Briefly.
func (w *Watch) Outlast(try func() error) error {
	if w == nil || !w.running.Load() {
		return w.Briefly(try)
	}
	err := try()
	if !Is(err) {
		return err
	}
	return w.wait(context.Background(), &waiter{cause: err, endless: true}, try)
}

func (w *Watch) wait(ctx context.Context, who *waiter, try func() error) error {
	defer w.enter(who)()
	err := who.cause
	for Is(err) {
		select {
		case <-ctx.Done():
			return err
		case <-time.After(retryPause):
		}
		err = try()
	}
	return err
}

func (w *Watch) enter(who *waiter) (leave func()) {
	if w == nil {
		return func() {}
	}
	who.since = time.Now()
	w.mu.Lock()
	defer w.mu.Unlock()
	w.waiters[who] = true
	w.Suspect()
	return func() {
		w.mu.Lock()
		defer w.mu.Unlock()
		delete(w.waiters, who)
	}
}

// Check returns the shortage that keeps the node from creating a few files now, or nil.
func (w *Watch) Check() error {
	if w == nil {
		return nil
	}
	err := w.probeOnce()
	w.Note(err)
	return err
}

func (w *Watch) probeOnce() error {
	w.probing.Lock()
	defer w.probing.Unlock()
	if err := w.probe(); Is(err) {
		return err
	}
	return nil // other faults show where they matter
}

// Note takes the error of a call that will be repeated anyway, and reports whether it is a shortage.
func (w *Watch) Note(err error) bool {
	if !Is(err) {
		return false
	}
	w.Suspect()
	return true
}

// Suspect makes Run find out whether there is a shortage.
func (w *Watch) Suspect() {
	if w != nil {
		chans.Notify(w.wake)
	}
}

// Lasts reports whether Run has found a shortage that is not over yet.
func (w *Watch) Lasts() bool { return w != nil && w.lasts.Load() }

// Obstacle returns the shortage for which a call of Outlast has been waiting for long, or nil. The node cannot close during that wait.
func (w *Watch) Obstacle() error {
	_, _, endless := w.causes()
	return endless
}

// causes reports whether any call waits. It also returns the cause of a long wait, and that of a long wait in Outlast.
func (w *Watch) causes() (waits bool, long, endless error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for who := range w.waiters {
		if time.Since(who.since) < longWait {
			continue
		}
		long = who.cause
		if who.endless {
			endless = who.cause
		}
	}
	return len(w.waiters) > 0, long, endless
}

// Run reports each shortage while it lasts, until ctx ends. It touches the disk only after a sign of one.
func (w *Watch) Run(ctx context.Context) {
	for {
		select {
		case <-w.wake:
			w.follow(ctx)
		case <-ctx.Done():
			return
		}
	}
}

// follow probes until there is no sign of a shortage any more, or ctx ends.
func (w *Watch) follow(ctx context.Context) {
	for good := 0; good < goodProbes; {
		waits, long, _ := w.causes()
		cause := cmp.Or(w.probeOnce(), long)
		good++
		if cause != nil {
			good = 0
			w.lasts.Store(true)
			w.report(cause)
		} else if waits && !w.Lasts() {
			good = 0
		}
		select {
		case <-time.After(probeInterval):
		case <-ctx.Done():
			return
		}
	}
	w.lasts.Store(false)
	w.report(nil)
}
