package diskhealth

import (
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"time"
	"weak"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/errtext"
	"github.com/boursemq/bourse/internal/model"
)

// A Meter measures ages in ticks of its timer, and not by the clock. So a process that was paused during a call does not blame its disk.
const (
	tick = time.Second

	// HungAfter is how long a call may take. Network volumes stall for some seconds when they fail over, and recover by themselves.
	HungAfter = 20 * time.Second
	// errorsLast is how long a failed read counts. Messages that cannot be read are tried again sooner, so a lasting fault stays visible.
	errorsLast = time.Minute
)

// ErrHung is the error of UnlessHung.
var ErrHung = errtext.Errorf("%w: the disk hangs, so the log was left open; end the process", engine.ErrStorage)

// Attach makes the log that is opened with a *storage.Options report to m. Package storage sets this hook. internal/backend/hooks.go
// explains hooks, and why this one is not there.
var Attach func(options any, m *Meter)

// Meter derives the state of a disk from the calls of a log. Its methods may be called concurrently. Unless they say otherwise, they do
// nothing on a nil Meter, which stands for a log that is not on a disk.
type Meter struct {
	log      *slog.Logger // detached, so it never blocks; nil if the owner logs the changes
	failure  failure
	blockage blockage

	mu      sync.Mutex
	status  Status
	hung    chan struct{} // closed while the state is Hung
	timer   *time.Timer   // nil while the disk is at rest
	ticks   int
	running []int // the tick at which each unfinished call began, ascending
	fsyncs  fsyncTimes
	slow    string // the cause that SetSlow has given

	readErr   error // the last one, until it no longer counts
	readErrAt int
	probe     func() error
	probing   bool
	probeErr  error
}

// New returns the meter of a disk that works. log may be nil.
func New(log *slog.Logger) *Meter {
	return &Meter{log: log, status: Status{State: OK}, hung: make(chan struct{}), failure: failure{abandoned: make(chan struct{})}}
}

// Call is a call to the disk that has begun.
type Call struct {
	meter *Meter
	tick  int
}

// Begin is called before a call to the disk. The caller must end the result.
func (m *Meter) Begin() Call {
	if m == nil {
		return Call{}
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	m.running = append(m.running, m.ticks)
	m.startTimerLocked()
	return Call{meter: m, tick: m.ticks}
}

// End ends a call that has written so many bytes.
func (c Call) End(written int) {
	m := c.meter
	if m == nil {
		return
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	i := slices.Index(m.running, c.tick)
	m.running = slices.Delete(m.running, i, i+1)
	m.fsyncs.unsynced += int64(written)
	if m.status.State == Hung {
		m.updateLocked()
	}
}

// Fsync calls sync, and records its time. The caller has begun a call for it.
func (m *Meter) Fsync(sync func() error) error {
	if m == nil {
		return sync()
	}
	m.mu.Lock()
	bytes := m.fsyncs.unsynced
	m.fsyncs.unsynced = 0
	m.mu.Unlock()
	began := time.Now()
	err := sync()
	m.mu.Lock()
	defer m.mu.Unlock()
	m.fsyncs.add(time.Since(began), bytes)
	return err
}

// ReadFailed records that data which the log needs was unreadable or corrupt.
func (m *Meter) ReadFailed(err error) {
	if m == nil {
		return
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	m.readErr = err
	m.readErrAt = m.ticks
	m.startTimerLocked()
	m.updateLocked()
}

// SetProbe sets the function that reads data which has nothing to do with a failed read. It tells a bad sector from a bad disk, and shows
// when that disk works again. A log that closes passes nil, which also forgets its errors.
func (m *Meter) SetProbe(probe func() error) {
	if m == nil {
		return
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	m.probe = probe
	if probe == nil {
		m.readErr = nil
		m.probeErr = nil
	}
}

// SetSlow says why the disk is slow, or with "" that it is not. Only the other nodes provide a measure for that. m must not be nil.
func (m *Meter) SetSlow(cause string) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.slow = cause
	m.updateLocked()
}

// startTimerLocked sets the timer. That may outlast the log, and must not keep the log and its broker in memory.
func (m *Meter) startTimerLocked() {
	if m.timer != nil {
		return
	}
	meter := weak.Make(m)
	m.timer = time.AfterFunc(tick, func() {
		if m := meter.Value(); m != nil {
			m.onTick()
		}
	})
}

func (m *Meter) onTick() {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.ticks++
	if m.probeErr == nil && m.since(m.readErrAt) > errorsLast {
		m.readErr = nil
	}
	if m.readErr != nil && m.probe != nil && !m.probing {
		m.probing = true
		go m.runProbe(m.probe) // It ends when the disk answers. Nothing waits for it, since the disk may never do so.
	}
	m.updateLocked()
	m.timer = nil
	if len(m.running) > 0 || m.readErr != nil {
		m.startTimerLocked()
	}
}

func (m *Meter) since(began int) time.Duration { return time.Duration(m.ticks-began) * tick }

func (m *Meter) runProbe(probe func() error) {
	call := m.Begin()
	err := probe()
	call.End(0)
	m.mu.Lock()
	defer m.mu.Unlock()
	m.probing = false
	if m.readErr != nil { // otherwise the log has closed meanwhile
		m.probeErr = err
		m.updateLocked()
	}
}

func (m *Meter) judgeLocked() Status {
	switch {
	case len(m.running) > 0 && m.since(m.running[0]) > HungAfter:
		return Status{State: Hung, Cause: fmt.Sprintf("a read, write or fsync has not returned for %v", m.since(m.running[0]+1))}
	case m.probeErr != nil:
		return Status{State: Failing, Cause: m.probeErr.Error()}
	case m.readErr != nil:
		return Status{State: ReadErrors, Cause: m.readErr.Error()}
	case m.slow != "":
		return Status{State: Slow, Cause: m.slow}
	}
	return Status{State: OK}
}

func (m *Meter) updateLocked() {
	before := m.status.State
	m.status = m.judgeLocked()
	switch now := m.status.State; {
	case now == before:
		return
	case now == Hung:
		close(m.hung)
	case before == Hung:
		m.hung = make(chan struct{})
	}
	switch {
	case m.log == nil:
	case m.status.State == OK:
		m.log.Info("the disk works again")
	default:
		m.log.Error("the disk has a problem", "state", m.status.State, "problem", "the disk "+m.status.Problem())
	}
}

// Status returns the present state. That of a nil Meter is empty.
func (m *Meter) Status() Status {
	if m == nil {
		return Status{}
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.status
}

// Fsyncs returns the times of all fsyncs, and the usual time of a recent one with little data. That is 0 while it is unknown.
func (m *Meter) Fsyncs() (all model.Histogram, usual time.Duration) {
	if m == nil {
		return all, 0
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.fsyncs.all, m.fsyncs.usual()
}

// Hangs returns a channel that is closed once the disk is hung. It is nil for a nil Meter.
func (m *Meter) Hangs() <-chan struct{} {
	if m == nil {
		return nil
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.hung
}

// UnlessHung calls f, which is part of a shutdown. If the disk is hung before f has returned, the result is ErrHung, and f goes on
// whenever the disk does. A system call cannot be interrupted, so that is the only way for the process to reach its end.
func (m *Meter) UnlessHung(f func() error) error {
	if m == nil {
		return f()
	}
	return m.callUntil(nil, f)
}

// callUntil is UnlessHung, but also returns nil when giveUp is closed.
func (m *Meter) callUntil(giveUp <-chan struct{}, f func() error) error {
	done := make(chan error, 1)
	go func() { done <- f() }() // It ends with f, and is waited for below while that is of use.
	select {
	case err := <-done:
		return err
	case <-m.Hangs():
		return ErrHung
	case <-giveUp:
		return nil
	}
}
