// Package logging calls the user's log handler on its own goroutine, away from the broker's goroutines and locks. The handler may therefore
// block, panic, or use the broker that it logs for.
package logging

import (
	"context"
	"log/slog"
	"runtime/debug"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/boursemq/bourse/internal/errtext"
	"github.com/boursemq/bourse/internal/guard"
)

const (
	maxQueued      = 1024        // records that may be queued for a handler
	flushTimeout   = time.Second // how long Flush waits for one record
	maxFlushRounds = 10          // Flush waits at most this many times flushTimeout in total
)

// Detach returns a logger that queues its records for the handler of l, and never calls or waits for that handler itself. A goroutine,
// which runs only while records are queued, calls it.
//
// Once 1,024 records are queued, new ones are dropped until half of the queue has been handled. A warning then says how many were dropped.
// A nil l means slog.Default(). If l discards its records or is already detached, Detach returns it.
func Detach(l *slog.Logger) *slog.Logger {
	if l == nil {
		l = slog.Default()
	}
	if l.Handler() == slog.DiscardHandler {
		return l
	}
	if _, detached := l.Handler().(*handler); detached {
		return l
	}
	q := &queue{user: l.Handler()}
	q.add(record{}) // This empty record finds out whether Debug is enabled, before many Debug records arrive.
	return slog.New(&handler{queue: q})
}

// Flush waits until the handler of a detached logger has handled the records that were logged before. It gives up if the handler takes more
// than a second for one record, or after ten seconds in total.
func Flush(l *slog.Logger) {
	h, detached := l.Handler().(*handler)
	if !detached {
		return
	}
	for range maxFlushRounds {
		idle, handled := h.queue.idleSignal()
		if idle == nil {
			return
		}
		timer := time.NewTimer(flushTimeout)
		select {
		case <-idle:
			timer.Stop()
			return
		case <-timer.C:
		}
		if h.queue.isStuck(handled) {
			return
		}
	}
}

// Dropped returns how many records of a detached logger were dropped, or made its handler panic or exit.
func Dropped(l *slog.Logger) uint64 {
	h, detached := l.Handler().(*handler)
	if !detached {
		return 0
	}
	h.queue.mu.Lock()
	defer h.queue.mu.Unlock()
	return h.queue.dropped
}

// handler implements slog.Handler by putting records into a queue.
type handler struct {
	queue *queue
	with  []func(slog.Handler) slog.Handler // calls of WithAttrs and WithGroup, to be applied to the user's handler
}

// Enabled implements slog.Handler. If the user's handler last had Debug disabled, Debug records are skipped while the queue is busy. When
// the queue is idle they are passed on, so that a change of the handler's level is noticed.
func (h *handler) Enabled(_ context.Context, level slog.Level) bool {
	return level > slog.LevelDebug || !h.queue.debugOff.Load() || !h.queue.busy.Load()
}

// Handle implements slog.Handler. It copies strings, because the ID of a message may share memory with its body and would keep that alive.
// It also shortens them, except for stack traces, because they may be input of any size.
func (h *handler) Handle(_ context.Context, r slog.Record) error {
	own := slog.NewRecord(r.Time, r.Level, r.Message, r.PC)
	r.Attrs(func(a slog.Attr) bool {
		if a.Value.Kind() == slog.KindString {
			text := a.Value.String()
			if a.Key != "stack" {
				text = errtext.Short(text)
			}
			a.Value = slog.StringValue(strings.Clone(text))
		}
		own.AddAttrs(a)
		return true
	})
	h.queue.add(record{own, h})
	return nil
}

// WithAttrs implements slog.Handler.
func (h *handler) WithAttrs(attrs []slog.Attr) slog.Handler {
	return h.derive(func(user slog.Handler) slog.Handler { return user.WithAttrs(attrs) })
}

// WithGroup implements slog.Handler.
func (h *handler) WithGroup(name string) slog.Handler {
	return h.derive(func(user slog.Handler) slog.Handler { return user.WithGroup(name) })
}

func (h *handler) derive(with func(slog.Handler) slog.Handler) slog.Handler {
	return &handler{queue: h.queue, with: append(slices.Clip(h.with), with)}
}

// record is a queued record, together with the handler through which it was logged. If via is nil, there is nothing to log.
type record struct {
	slog.Record
	via *handler
}

// queue holds the records that the user's handler has not seen yet.
type queue struct {
	user     slog.Handler // fixed
	debugOff atomic.Bool  // user had Debug disabled when it was last asked; stored by run
	busy     atomic.Bool  // the goroutine of run is running; stored under mu

	mu       sync.Mutex // guards the fields below; leaf lock
	records  []record
	full     bool // new records are dropped
	dropped  uint64
	reported uint64        // how many of dropped have been reported
	handled  uint64        // records that were passed to user
	stuck    bool          // user did not return from a record while Flush waited
	idle     chan struct{} // closed when run ends; nil if nobody waits for that
}

func (q *queue) add(r record) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.full {
		q.dropped++
		return
	}
	q.records = append(q.records, r)
	q.full = len(q.records) >= maxQueued
	if !q.busy.Load() {
		q.busy.Store(true)
		// The goroutine ends when the queue is empty, and Flush waits for that.
		go q.run()
	}
}

// take removes and returns the first record. It returns false if there is none, and run must then end.
func (q *queue) take() (r record, ok bool) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.full && len(q.records) <= maxQueued/2 {
		q.full = false
		if missing := q.dropped - q.reported; missing > 0 {
			q.reported = q.dropped
			q.records = append(q.records, q.ownRecord(slog.LevelWarn,
				"log records are missing, since their handler is slower than they come", slog.Uint64("count", missing)))
		}
	}
	if len(q.records) == 0 {
		q.records = nil // This frees its memory.
		q.busy.Store(false)
		if q.idle != nil {
			close(q.idle)
			q.idle = nil
		}
		return record{}, false
	}
	r = q.records[0]
	q.records[0] = record{}
	q.records = q.records[1:]
	return r, true
}

// ownRecord returns a record about the logging itself.
func (q *queue) ownRecord(level slog.Level, text string, attrs ...slog.Attr) record {
	r := slog.NewRecord(time.Now(), level, text, 0)
	r.AddAttrs(attrs...)
	return record{r, &handler{queue: q}}
}

// run passes the queued records to the user's handler. If the handler calls runtime.Goexit, a new goroutine takes over.
func (q *queue) run() {
	returned := false
	defer func() {
		if !returned {
			// The new goroutine ends, and is waited for, like this one.
			go q.run()
		}
	}()
	for r, ok := q.take(); ok; r, ok = q.take() {
		if problem := q.callHandler(r); problem != nil {
			// If the handler panics again, there is nobody to tell.
			_ = q.callHandler(q.ownRecord(slog.LevelError, "the log handler panicked", problem...))
		}
	}
	returned = true
}

// callHandler passes r to the user's handler. If that panics, it returns attributes that describe the panic.
func (q *queue) callHandler(r record) (problem []slog.Attr) {
	returned := false
	defer func() {
		if p := recover(); p != nil {
			problem = []slog.Attr{slog.String("err", guard.Printed(p)), slog.String("stack", string(debug.Stack()))}
		}
		q.mu.Lock()
		defer q.mu.Unlock()
		q.handled++
		q.stuck = false
		if !returned && r.via != nil {
			q.dropped++
			q.reported++
		}
	}()
	ctx := context.Background()
	q.debugOff.Store(!q.user.Enabled(ctx, slog.LevelDebug))
	if r.via != nil {
		user := q.user
		for _, with := range r.via.with {
			user = with(user)
		}
		if user.Enabled(ctx, r.Level) {
			_ = user.Handle(ctx, r.Record) // A slog.Logger ignores this error too.
		}
	}
	returned = true
	return nil
}

// idleSignal returns a channel that is closed when the queue is empty, and how many records have been handled so far. The channel is nil if
// the queue is already empty or the handler is stuck.
func (q *queue) idleSignal() (idle <-chan struct{}, handled uint64) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if !q.busy.Load() || q.stuck {
		return nil, 0
	}
	if q.idle == nil {
		q.idle = make(chan struct{})
	}
	return q.idle, q.handled
}

// isStuck reports whether the handler has made no progress since idleSignal returned handled, and remembers that for later calls of Flush.
func (q *queue) isStuck(handled uint64) bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.stuck = q.stuck || q.handled == handled
	return q.stuck
}
