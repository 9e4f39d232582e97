package outbox

import (
	"context"
	"database/sql"
	"slices"
	"strconv"
	"time"

	"github.com/boursemq/bourse"
)

// Limits of a batch. A batch has at least one row, whatever its size.
const (
	batchRows    = bourse.MaxAtomicMessages
	maxBatchRows = 32 * batchRows // see rowsAfter
	batchBytes   = 4 << 20
)

// slowRead is the time of a query for new rows above which the batch grows.
const slowRead = 20 * time.Millisecond

// rowsAfter returns the size of the next batch of new rows, given how long the last query took. While any transaction stays open, a
// database keeps the rows that were deleted since, and each query must skip them. A batch that grows with that time keeps up the
// throughput. A cursor would avoid the cost, but could publish a row before an earlier one of its lane that committed late.
func rowsAfter(took time.Duration) int {
	rows := batchRows
	for limit := slowRead; took > limit && rows < maxBatchRows; limit *= 2 {
		rows *= 2
	}
	return rows
}

// readNew returns the oldest rows that are neither held nor in except. It keeps no cursor, because transactions commit in any order: a row
// can appear that is older than those already relayed. more reports whether the batch is full.
//
// The conditions are ranges and not equations, so that ORDER BY names columns that only the right index has. PostgreSQL could otherwise
// walk the primary key past all held rows, or scan the table for a lane.
func (b *Box) readNew(ctx context.Context, limit int, except []*row) (rows []*row, more bool, err error) {
	d, t := b.opts.Dialect, &b.tables
	sameLane := "h.lane = o.lane AND h.hold > 0"
	if d == Postgres {
		sameLane = "h.lane >= o.lane AND h.lane <= o.lane AND h.hold > 0 ORDER BY h.lane"
	}
	laneHold := "(SELECT h.hold FROM " + d.byIndex(t.rows+" h", t.byLane) + " WHERE " + sameLane + " LIMIT 1)"
	var others clause
	if len(except) > 0 {
		others = not(b.these(except))
		others.text = " AND " + others.text
	}
	where := "o.hold <= 0" + others.text + " ORDER BY o.hold, o.place, o.seq"
	return b.readRows(ctx, "CASE WHEN o.lane <> 0 THEN "+laneHold+" END", where, limit, others.args...)
}

// readHeld returns up to limit rows of a hold, from the first place behind after.
func (b *Box) readHeld(ctx context.Context, hold, after int64, limit int) (rows []*row, more bool, err error) {
	return b.readRows(ctx, "0", "o.hold = ? AND o.place > ? ORDER BY o.place, o.seq", limit, hold, after)
}

func (b *Box) readRows(ctx context.Context, laneHold, where string, limit int, args ...any) (rows []*row, more bool, err error) {
	smallBytes := batchBytes / limit // a larger message is read by a second query, once the sizes are known
	rows, err = read(ctx, b, scanRow, "SELECT o.seq, o.id, o.hold, o.place, o.lane, o.size, o.destination, COALESCE(o.reason, ''), "+
		"CASE WHEN o.size <= "+strconv.Itoa(smallBytes)+" THEN o.message END, COALESCE("+laneHold+", 0) "+
		"FROM "+b.opts.Dialect.byIndex(b.tables.rows+" o", b.tables.byHold)+" WHERE "+where+" LIMIT "+strconv.Itoa(limit), args...)
	if err != nil {
		return nil, false, err
	}
	more = len(rows) == limit
	bytes := int64(0)
	for i, r := range rows {
		if i > 0 && bytes+r.size > batchBytes {
			rows = rows[:i]
			more = true
			break
		}
		bytes += r.size
	}
	rows, err = b.readLarge(ctx, rows, int64(smallBytes), bytes)
	return rows, more, err
}

func scanRow(rows *sql.Rows) (*row, error) {
	r := new(row)
	return r, rows.Scan(&r.seq, &r.id, &r.hold, &r.place, &r.lane, &r.size, &r.destination, &r.reason, &r.encoded, &r.laneHold)
}

// readLarge adds the messages that are not small to rows. It leaves out the rows that are gone by now.
func (b *Box) readLarge(ctx context.Context, rows []*row, smallBytes, bytes int64) ([]*row, error) {
	large := slices.DeleteFunc(slices.Clone(rows), func(r *row) bool { return r.size <= smallBytes })
	if len(large) == 0 {
		return rows, nil
	}
	these := b.these(large)
	d := b.opts.Dialect
	statement, args := d.planned("SELECT id, message FROM "+d.byKey(b.tables.rows)+" WHERE "+these.text, these.args)
	found, err := onConn(ctx, b, statementTimeout+timeForBytes(bytes), func(ctx context.Context, conn *sql.Conn) ([]row, error) {
		return query(ctx, conn, func(rows *sql.Rows) (r row, err error) {
			err = rows.Scan(&r.id, &r.encoded)
			return r, err
		}, statement, args...)
	})
	if err != nil {
		return nil, err
	}
	messages := make(map[string][]byte, len(found))
	for _, r := range found {
		messages[string(r.id)] = r.encoded
	}
	for _, r := range large {
		r.encoded = messages[string(r.id)]
	}
	return slices.DeleteFunc(rows, func(r *row) bool { return r.size > smallBytes && r.encoded == nil }), nil
}

// timeForBytes is what a time limit grows by for large messages: a second for each MiB.
func timeForBytes(n int64) time.Duration { return time.Duration(n>>20) * time.Second }

// these returns the condition for exactly these rows.
func (b *Box) these(rows []*row) clause {
	seqs, ids := make([]int64, len(rows)), make([][]byte, len(rows))
	for i, r := range rows {
		seqs[i] = r.seq
		ids[i] = r.id
	}
	bySeq, byID := b.opts.Dialect.numberIn("seq", seqs), b.opts.Dialect.bytesIn("id", ids)
	return clause{text: bySeq.text + " AND " + byID.text, args: append(bySeq.args, byID.args...)}
}

func (b *Box) deleteRows(ctx context.Context, these clause) error {
	_, err := b.write(ctx, b.opts.Dialect.deleteByKey(b.tables.rows)+" WHERE "+these.text, these.args...)
	return err
}

// holdRows sets the reason of rows, and adds those that are not held yet to a hold.
func (b *Box) holdRows(ctx context.Context, rows []*row, hold int64, reason string) error {
	these := b.these(rows)
	const set = " SET reason = ?, hold = CASE WHEN hold = 0 THEN ? ELSE hold END, place = CASE WHEN lane = 0 THEN seq ELSE lane END"
	args := append([]any{reason, hold}, these.args...)
	_, err := b.write(ctx, "UPDATE "+b.opts.Dialect.byKey(b.tables.rows)+set+" WHERE "+these.text, args...)
	return err
}

// nextHold returns the first hold behind after that has rows, or 0.
func (b *Box) nextHold(ctx context.Context, after int64) (int64, error) {
	holds, err := read(ctx, b, scanValue[int64],
		"SELECT hold FROM "+b.opts.Dialect.byIndex(b.tables.rows, b.tables.byHold)+" WHERE hold > ? ORDER BY hold LIMIT 1", after)
	if len(holds) == 0 {
		return 0, err
	}
	return holds[0], err
}
