// Package logging keeps the log handlers of users away from the goroutines and the locks of a broker: a handler may block, panic, or use
// the broker that it logs for.
package logging

import (
	"context"
	"fmt"
	"log/slog"
	"runtime/debug"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"
)

const (
	mostWaiting = 1024        // records that wait for a handler
	patience    = time.Second // of Flush, with one record
	mostRounds  = 10          // of patience, with all of them
)

// Detach returns a logger for the same handler that never waits for it and never calls it: one goroutine does, which runs only while
// there is something to log. What comes while 1,024 records wait is dropped, until half of them are handled; then a record says how many
// there were. Nil, and a logger that discards, become one that discards; a detached one stays as it is.
func Detach(l *slog.Logger) *slog.Logger {
	if l == nil || l.Handler() == slog.DiscardHandler {
		return slog.New(slog.DiscardHandler)
	}
	if _, detached := l.Handler().(*handler); detached {
		return l
	}
	q := &queue{user: l.Handler()}
	q.add(record{}) // so it is known whether Debug is wanted before many of that level come
	return slog.New(&handler{queue: q})
}

// Flush returns when the handler of a detached logger has had what was logged before. It gives up on one that does not come back from
// a record within a second, and after ten seconds in all.
func Flush(l *slog.Logger) {
	h, detached := l.Handler().(*handler)
	if !detached {
		return
	}
	for range mostRounds {
		idle, handled := h.queue.rest()
		if idle == nil {
			return
		}
		timer := time.NewTimer(patience)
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

// Dropped is how many records of a detached logger its handler did not get, or did not return from.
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
	with  []func(slog.Handler) slog.Handler // calls of WithAttrs and WithGroup, which the handler of the user has yet to see
}

// Enabled implements slog.Handler. A handler that does not want Debug does not get it while it is busy, else it says so itself each time:
// its level may change.
func (h *handler) Enabled(_ context.Context, level slog.Level) bool {
	return level > slog.LevelDebug || !h.queue.terse.Load() || !h.queue.busy.Load()
}

// Handle implements slog.Handler. Strings are copied: the id of a message may be a part of the memory that holds its body.
func (h *handler) Handle(_ context.Context, r slog.Record) error {
	own := slog.NewRecord(r.Time, r.Level, r.Message, r.PC)
	r.Attrs(func(a slog.Attr) bool {
		if a.Value.Kind() == slog.KindString {
			a.Value = slog.StringValue(strings.Clone(a.Value.String()))
		}
		own.AddAttrs(a)
		return true
	})
	h.queue.add(record{own, h})
	return nil
}

// WithAttrs implements slog.Handler.
func (h *handler) WithAttrs(attrs []slog.Attr) slog.Handler {
	return h.then(func(user slog.Handler) slog.Handler { return user.WithAttrs(attrs) })
}

// WithGroup implements slog.Handler.
func (h *handler) WithGroup(name string) slog.Handler {
	return h.then(func(user slog.Handler) slog.Handler { return user.WithGroup(name) })
}

func (h *handler) then(with func(slog.Handler) slog.Handler) slog.Handler {
	return &handler{queue: h.queue, with: append(slices.Clip(h.with), with)}
}

// record is one for the handler that it came through; without that there is nothing to log.
type record struct {
	slog.Record
	by *handler
}

// queue is what waits for the handler of a user.
type queue struct {
	user  slog.Handler // fixed
	terse atomic.Bool  // user did not want Debug when it was asked last; stored by run
	busy  atomic.Bool  // run runs; stored under mu

	mu      sync.Mutex // guards below; a leaf
	waiting []record
	full    bool // nothing is let in
	dropped uint64
	told    uint64        // those of dropped that a record has told of
	handled uint64        // records that user has had
	stuck   bool          // it did not come back from one while Flush waited
	idle    chan struct{} // closed when run ends; nil: nobody waits for that
}

func (q *queue) add(r record) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.full {
		q.dropped++
		return
	}
	q.waiting = append(q.waiting, r)
	q.full = len(q.waiting) >= mostWaiting
	if !q.busy.Load() {
		q.busy.Store(true)
		go q.run() // ends when nothing waits; Flush waits for that
	}
}

// take takes out the first record; false: there is none, and run ends.
func (q *queue) take() (r record, ok bool) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.full && len(q.waiting) <= mostWaiting/2 {
		q.full = false
		if missing := q.dropped - q.told; missing > 0 {
			q.told = q.dropped
			q.waiting = append(q.waiting, q.own(slog.LevelWarn, "log records are missing, since their handler is slower than they come",
				slog.Uint64("count", missing)))
		}
	}
	if len(q.waiting) == 0 {
		q.waiting = nil // and its memory
		q.busy.Store(false)
		if q.idle != nil {
			close(q.idle)
			q.idle = nil
		}
		return record{}, false
	}
	r = q.waiting[0]
	q.waiting[0] = record{}
	q.waiting = q.waiting[1:]
	return r, true
}

// own is a record about the logging itself.
func (q *queue) own(level slog.Level, text string, attrs ...slog.Attr) record {
	r := slog.NewRecord(time.Now(), level, text, 0)
	r.AddAttrs(attrs...)
	return record{r, &handler{queue: q}}
}

// run gives the handler what waits. If the handler ends the goroutine, another takes its place.
func (q *queue) run() {
	returned := false
	defer func() {
		if !returned {
			go q.run() // as this one
		}
	}()
	for r, ok := q.take(); ok; r, ok = q.take() {
		if problem := q.give(r); problem != nil {
			_ = q.give(q.own(slog.LevelError, "the log handler panicked", problem...)) // if it does so again, there is nobody to tell
		}
	}
	returned = true
}

// give calls the handler of the user. If that panics it returns what to say of it.
func (q *queue) give(r record) (problem []slog.Attr) {
	returned := false
	defer func() {
		if p := recover(); p != nil {
			problem = []slog.Attr{slog.String("err", fmt.Sprint(p)), slog.String("stack", string(debug.Stack()))}
		}
		q.mu.Lock()
		defer q.mu.Unlock()
		q.handled++
		q.stuck = false
		if !returned && r.by != nil {
			q.dropped++
			q.told++
		}
	}()
	ctx := context.Background()
	q.terse.Store(!q.user.Enabled(ctx, slog.LevelDebug))
	if r.by != nil {
		user := q.user
		for _, with := range r.by.with {
			user = with(user)
		}
		if user.Enabled(ctx, r.Level) {
			_ = user.Handle(ctx, r.Record) // as a slog.Logger does
		}
	}
	returned = true
	return nil
}

// rest returns a channel that is closed when nothing waits, and how many records were handled so far; nil: there is nothing to wait for,
// or no use in it.
func (q *queue) rest() (idle <-chan struct{}, handled uint64) {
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

// isStuck reports whether no record was handled since there were so many.
func (q *queue) isStuck(handled uint64) bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.stuck = q.stuck || q.handled == handled
	return q.stuck
}
