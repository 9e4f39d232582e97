package outbox

import (
	"bytes"
	"cmp"
	"context"
	"database/sql"
	"runtime"
	"sync/atomic"
	"time"
	"weak"

	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/jobhealth"
	"github.com/boursemq/bourse/internal/model"
)

const (
	// stallPause is the time between two looks at the first row. A row that both of them find is a problem.
	stallPause = 30 * time.Second
	// failedLookPause follows a look that has failed, so that an outage of the database costs few queries.
	failedLookPause = 2 * time.Minute
)

// waitingRow is what Flush and the problem outbox_stalled say about a row.
type waitingRow struct {
	seq, created        int64
	id                  []byte
	destination, reason string
}

func (b *Box) selectWaitingRow(where, direction string) string {
	return b.selectFirstWaiting("seq, created, id, destination, COALESCE(reason, '')", where, direction)
}

func scanWaitingRow(rows *sql.Rows) (r waitingRow, err error) {
	err = rows.Scan(&r.seq, &r.created, &r.id, &r.destination, &r.reason)
	return r, err
}

func (r *waitingRow) cause() string {
	return cmp.Or(r.reason, "no relay has taken it; check that an instance calls Box.Run, and read its log")
}

// A stallWatch finds rows that no relay moves. It cannot be a part of Run, since the cause may be that nobody calls Run. So it is a timer,
// which is set by New, by each insert and by Run, and again while there are rows or Run lasts. An idle Box thus makes no queries.
type stallWatch struct {
	due atomic.Bool // a look is scheduled or running
	// again says that rows may have come since the running look began.
	again atomic.Bool

	// These belong to the running look.
	first  []byte // the id of the first row at the previous look
	unlist func() // nil unless the problem is listed
}

func (b *Box) watchForStall() { b.lookForStallAfter(stallPause) }

// lookForStallAfter schedules a look at the table, unless one is due. The timer does not keep b alive.
func (b *Box) lookForStallAfter(pause time.Duration) {
	w := &b.stall
	if !w.again.Load() { // a store for each insert would be contended
		w.again.Store(true)
	}
	if w.due.Load() || w.due.Swap(true) {
		return
	}
	box := weak.Make(b)
	b.timers.AfterFunc(pause, func() {
		if b := box.Value(); b != nil {
			b.lookForStall()
		}
	})
}

func (b *Box) lookForStall() {
	w := &b.stall
	w.again.Store(false)
	if !backend.HealthOf(b.broker).Live { // due stays set, so this is the last look
		return
	}
	ctx := context.Background()
	found, err := read(ctx, b, scanWaitingRow, b.selectWaitingRow("seq > 0", "ASC"))
	pause := stallPause
	switch {
	case err != nil && !isDatabaseClosed(err): // nothing new is known
		pause = failedLookPause
	case len(found) == 0:
		w.first = nil
		b.listStall(nil)
	case bytes.Equal(found[0].id, w.first):
		b.listStall(b.stallOf(ctx, &found[0]))
	default:
		w.first = found[0].id
		b.listStall(nil)
	}
	hasRows := w.first != nil
	w.due.Store(false)
	if hasRows || w.again.Load() || b.running.Load() {
		b.lookForStallAfter(pause)
	}
}

func (b *Box) stallOf(ctx context.Context, first *waitingRow) *model.JobProblem {
	s, _ := b.Stats(ctx) // without it the count is too low
	return &model.JobProblem{
		Reason: model.ProblemOutboxStalled, Queue: cmp.Or(first.destination, "?"), Detail: "table " + b.opts.Table + ": " + first.cause(),
		Count: max(s.Rows, 1), Age: time.Duration(b.nowMicros()-first.created) * time.Microsecond,
	}
}

// listStall replaces the problem of this Box with p, which may be nil.
func (b *Box) listStall(p *model.JobProblem) {
	w := &b.stall
	unlist := w.unlist
	w.unlist = nil
	switch {
	case p == nil && unlist == nil:
		return
	case p == nil:
		b.log.Info("the rows of the outbox move again", "table", b.opts.Table)
	case unlist == nil:
		b.log.Warn("the rows of the outbox are not relayed", "destination", p.Queue, "rows", p.Count, "err", p.Detail)
	}
	if p != nil {
		listed := jobhealth.Checked([]model.JobProblem{*p}, "")
		w.unlist = b.parts.JobHealth.AddSource(jobhealth.Source{List: func() []model.JobProblem {
			runtime.KeepAlive(b) // a Box with a problem stays alive, or nobody would unlist it
			return listed
		}})
	}
	if unlist != nil {
		unlist()
	}
	b.parts.JobHealth.Changed()
}
