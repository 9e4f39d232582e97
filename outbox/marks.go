package outbox

import (
	"context"
	"database/sql"
	"fmt"
	"strconv"
	"time"

	"github.com/boursemq/bourse/internal/backend"
)

// A broker with Offsite and without Wait confirms a job before the bucket has it, and may then lose its disk. So the relay marks the row in
// place of deleting it. A mark says when the row may go:
//
//	hold   firstMark + the position in the broker's log that the bucket must reach
//	place  the run of the broker that has confirmed the job, see placeOf; 0 if that is not known
//
// A broker knows its earlier runs, and where each has ended. A restored one knows none. The relay releases each mark that its broker does
// not know, which makes the row new again. A queue that has the job after all recognises the row; see stamps.go.
//
// To a relay that predates marks, a negative hold is a new row. It would add new rows to a positive one, which would then pass for relayed.
const firstMark = -1 << 62

const (
	markedRows = 1000 // in one statement
	markPause  = time.Second
	// searchRestFactor limits the share of the time for the search for lost rows, which reads all marks.
	searchRestFactor = 20
	// releasedReason is the column reason of a row whose mark was released.
	releasedReason = "the broker may have lost its job, so it is relayed again"
)

type mark struct{ hold, place int64 }

// placeOf returns a negative number, which the place of a held row is not.
func placeOf(run uint64) int64 { return -int64(run>>1) - 1 }

func holdAt(position uint64) int64 { return firstMark + int64(position) }

// unmarked returns the condition that a row has no mark. PostgreSQL would expect few rows between two bounds of one column, and would sort
// a backlog for each batch.
func (b *Box) unmarked() string {
	if b.opts.Dialect == Postgres {
		return "(hold, place) >= (0, 0)"
	}
	return "hold >= 0"
}

// marksRows reports whether the broker uploads after its confirms, and can tell how far. A server without an origin cannot.
func marksRows(id *backend.Identity) bool { return id.UploadsLater && id.Origin != 0 && id.Run.ID != 0 }

// markAfter returns the mark for the rows that an attempt has stored, or nil if they can be deleted.
func (t *term) markAfter(a *attempt) *mark {
	if !marksRows(a.broker) && !marksRows(t.identity()) {
		return nil
	}
	u, err := t.uploads()
	if err != nil || u.Run != a.broker.Run.ID { // a client may have got another server since the confirm
		return &mark{hold: firstMark}
	}
	return &mark{hold: holdAt(u.Written), place: placeOf(u.Run)}
}

func (t *term) uploads() (backend.Uploads, error) {
	ctx, cancel := context.WithTimeout(t.grace, publishTimeout)
	defer cancel()
	return t.parts.Backend.Uploads(ctx)
}

func (b *Box) markRows(ctx context.Context, rows []*row, m *mark) error {
	these := b.these(rows)
	set := fmt.Sprintf(" SET hold = %d, place = %d, reason = NULL", m.hold, m.place)
	_, err := b.write(ctx, "UPDATE "+b.opts.Dialect.byKey(b.tables.rows)+set+" WHERE "+these.text, these.args...)
	return err
}

// knownTo returns the condition that a broker has the job of a marked row.
func knownTo(id *backend.Identity) string {
	if id.Run.ID == 0 {
		return "(1 = 0)"
	}
	known := fmt.Appendf(nil, "(place = %d", placeOf(id.Run.ID))
	for _, r := range id.Earlier {
		known = fmt.Appendf(known, " OR place = %d AND hold <= %d", placeOf(r.ID), holdAt(r.Position))
	}
	return string(known) + ")"
}

// lastMark reports whether any row is marked, and whether the broker lacks the latest of those jobs, as it does if it lacks any.
func (b *Box) lastMark(ctx context.Context, id *backend.Identity) (exists, lost bool, err error) {
	known, err := read(ctx, b, scanValue[int], "SELECT CASE WHEN "+knownTo(id)+" THEN 1 ELSE 0 END FROM "+
		b.opts.Dialect.byIndex(b.tables.rows, b.tables.byHold)+" WHERE hold < 0 ORDER BY hold DESC LIMIT 1")
	return len(known) > 0, len(known) > 0 && known[0] == 0, err
}

// eachMarked passes the marked rows that meet a condition to f, oldest first. f makes them stop meeting it.
func (t *term) eachMarked(where string, f func(these clause) error) error {
	statement := "SELECT seq, id FROM " + t.opts.Dialect.byIndex(t.tables.rows, t.tables.byHold) + " WHERE hold < 0 AND " + where +
		" ORDER BY hold, place, seq LIMIT " + strconv.Itoa(markedRows)
	for t.ctx.Err() == nil {
		rows, err := read(t.grace, t.Box, func(rows *sql.Rows) (*row, error) {
			r := new(row)
			return r, rows.Scan(&r.seq, &r.id)
		}, statement)
		if len(rows) > 0 {
			err = f(t.these(rows))
		}
		if err != nil || len(rows) < markedRows {
			return err
		}
	}
	return t.ctx.Err()
}

// releaseLost makes the marked rows new again whose jobs the broker may lack.
func (t *term) releaseLost(id *backend.Identity) error {
	return t.eachMarked("NOT "+knownTo(id), func(these clause) error {
		if t.reports.due(report{cause: "lost"}, t.timers.Time()) {
			t.log.Info("outbox rows are relayed again, since the broker may lack their jobs", "table", t.opts.Table)
		}
		defer t.pace.committed()
		_, err := t.write(t.grace, "UPDATE "+t.opts.Dialect.byKey(t.tables.rows)+" SET hold = 0, place = 0, reason = '"+releasedReason+
			"' WHERE "+these.text+" AND hold < 0", these.args...)
		return err
	})
}

// releaseLostFirst is releaseLost before the first batch for each run of the broker, so that new rows do not overtake the lost ones.
func (t *term) releaseLostFirst() error {
	id := t.identity()
	if t.searched != nil && t.searched.Run.ID == id.Run.ID || t.isUnidentified(id) {
		return nil
	}
	if err := t.releaseLost(id); err != nil {
		return err
	}
	t.searched = id
	return nil
}

// tendMarks deletes the rows whose jobs are in the bucket, until the term ends. It also releases the marks that a former relay sets late.
func (t *term) tendMarks() {
	var f failures
	for t.ctx.Err() == nil {
		id := t.identity()
		searchTook, err := t.sweepMarks(id)
		if !t.pauseAfter(&f, err) {
			continue
		}
		pause := t.opts.Lease
		if marksRows(id) {
			pause = markPause
		}
		t.sleep(t.ctx, max(pause, searchRestFactor*searchTook), nil)
	}
}

func (t *term) sweepMarks(id *backend.Identity) (searchTook time.Duration, _ error) {
	if exists, _, err := t.lastMark(t.grace, id); !exists || t.isUnidentified(id) {
		return 0, err
	}
	began := t.timers.Time()
	if err := t.releaseLost(id); err != nil || id.Origin == 0 {
		return 0, err
	}
	searchTook = min(t.since(began), t.opts.Lease)
	u, err := t.uploads()
	if err != nil || u.Run != id.Run.ID {
		return searchTook, err
	}
	uploaded := fmt.Sprintf("hold <= %d AND %s", holdAt(u.Uploaded), knownTo(id))
	return searchTook, t.eachMarked(uploaded, func(these clause) error { return t.deleteRows(t.grace, these) })
}
