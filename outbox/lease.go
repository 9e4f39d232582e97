package outbox

import (
	"context"
	"crypto/rand"
	"database/sql"
	"sync"
	"time"
)

// A lease decides which instance relays. Its table has one row:
//
//	holder  the name of the active relay, which has holderPrefix and is otherwise random; empty after a release
//	beat    a number that the holder increments five times in each Options.Lease
//	millis  the holder's Options.Lease. It is negative while the holder is unhealthy, and offers the lease to any healthy instance
//
// An instance takes over when the row has not changed for that long on its own monotonic clock, so no clocks are compared. It needs no
// session, and so works behind a connection pooler. Two relays can overlap, for example after a pause of the process. That duplicates jobs,
// but loses none, and each relay publishes every lane from its beginning.
type lease struct {
	box     *Box
	name    string
	held    bool // the last statement that had an answer left this instance the holder
	claimed bool // it may be the holder
	seen    leaseRow
	seenAt  time.Time // since when the row has been seen

	renewedByOther bool // the holder in seen is alive
}

type leaseRow struct {
	holder       string
	beat, millis int64
}

func newLease(b *Box) *lease { return &lease{box: b, name: holderPrefix(b.origin()) + rand.Text()} }

// tend renews the lease or tries to get it, and sets held. It takes the lease only after the others have had deference to do so.
func (l *lease) tend(ctx context.Context, state fitness, deference time.Duration) error {
	b := l.box
	ctx, cancel := context.WithTimeout(ctx, max(b.opts.Lease/2, time.Second)) // leaves time for a try on another connection
	defer cancel()
	millis := b.opts.Lease.Milliseconds()
	if state == unfit {
		millis = -millis
	}
	claim := "UPDATE " + b.tables.lease + " SET holder = ?, millis = ?, beat = beat + 1 WHERE id = 1 AND holder = ?"
	if l.held {
		return l.update(ctx, claim, l.name, millis, l.name)
	}
	rows, err := read(ctx, b, func(rows *sql.Rows) (r leaseRow, err error) {
		err = rows.Scan(&r.holder, &r.beat, &r.millis)
		return r, err
	}, "SELECT holder, beat, millis FROM "+b.tables.lease+" WHERE id = 1")
	if err != nil {
		return err
	}
	if len(rows) == 0 {
		insert := b.opts.Dialect.insertUnlessExists(b.tables.lease + " (id, holder, millis, beat) VALUES (1, ?, ?, 0)")
		return l.update(ctx, insert, l.name, millis)
	}
	row := rows[0]
	if row != l.seen {
		l.renewedByOther = row.holder == l.seen.holder && row.holder != l.name
		l.seen = row
		l.seenAt = b.timers.Time()
	}
	waited := b.since(l.seenAt) - deference
	expired := waited >= (time.Duration(row.millis) * time.Millisecond).Abs()
	free := waited >= 0 && (row.holder == "" || row.millis < 0 && state == fit)
	if row.holder != l.name && !expired && !free {
		return nil
	}
	return l.update(ctx, claim+" AND beat = ?", l.name, millis, row.holder, row.beat)
}

func (l *lease) update(ctx context.Context, statement string, args ...any) error {
	l.claimed = true
	n, err := l.box.write(ctx, statement, args...)
	if err != nil {
		return err
	}
	l.held = n > 0
	l.claimed = l.held
	return nil
}

// release lets another instance take over at once. If it fails, the lease expires.
func (l *lease) release(ctx context.Context) {
	if l.claimed {
		_, _ = l.box.write(ctx, "UPDATE "+l.box.tables.lease+" SET holder = '', beat = beat + 1 WHERE id = 1 AND holder = ?", l.name)
	}
	l.held = false
}

// health says whether another instance might relay better than this one.
type health struct {
	mu      sync.Mutex // guards the fields below; leaf lock
	unready time.Time  // since when the broker has been neither ready nor confirmed a publish; zero: it is ready
	failing time.Time  // since when publishes have only failed; zero: they work
	failed  time.Time  // the last of those failures
}

// published takes the outcome of a batch.
func (h *health) published(stored bool, fault error, now time.Time) {
	h.mu.Lock()
	defer h.mu.Unlock()
	switch {
	case stored:
		h.unready = time.Time{}
		h.failing = time.Time{}
	case fault != nil:
		h.failed = now
		if h.failing.IsZero() {
			h.failing = now
		}
	}
}

type fitness int

const (
	fit      fitness = iota // the instance takes a lease that is offered
	doubtful                // it neither takes such a lease nor offers its own
	unfit                   // it has had trouble for a whole Options.Lease, and offers its lease
)

func (h *health) check(ready bool, now time.Time, limit time.Duration) fitness {
	h.mu.Lock()
	defer h.mu.Unlock()
	if ready {
		h.unready = time.Time{}
	} else if h.unready.IsZero() {
		h.unready = now
	}
	if now.Sub(h.failed) > max(limit, 2*publishTimeout) { // a standby publishes nothing, and so cannot learn that its broker has recovered
		h.failing = time.Time{}
	}
	lasts := func(since time.Time) bool { return !since.IsZero() && now.Sub(since) >= limit }
	switch {
	case lasts(h.unready) || lasts(h.failing):
		return unfit
	case !ready || !h.failing.IsZero():
		return doubtful
	}
	return fit
}
