package outbox

import (
	"context"
	"database/sql"
	"fmt"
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

// A batch is the result of a query for rows. Their transactions are durable.
type batch struct {
	rows []*row
	more bool          // it is full
	took time.Duration // the query
}

// readNew returns the oldest rows that are neither held, marked nor in except. It keeps no cursor, because transactions commit in any
// order: a row can appear that is older than those already relayed.
//
// The conditions are ranges and not equations, so that ORDER BY names columns that only the right index has. PostgreSQL could otherwise
// walk the primary key past all held rows, or scan the table for a lane.
func (b *Box) readNew(ctx context.Context, limit int, except []*row) (batch, error) {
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
	if marksRows(b.identity()) { // any other broker may get a marked row again, and its query is planned better without this
		others.text += " AND " + b.unmarked()
	}
	where := "o.hold <= 0" + others.text + " ORDER BY o.hold, o.place, o.seq"
	return b.readRows(ctx, "CASE WHEN o.lane <> 0 THEN "+laneHold+" END", where, limit, others.args...)
}

// readHeld returns up to limit rows of a hold, from the first place behind after.
func (b *Box) readHeld(ctx context.Context, hold, after int64, limit int) (batch, error) {
	return b.readRows(ctx, "0", "o.hold = ? AND o.place > ? ORDER BY o.place, o.seq", limit, hold, after)
}

func (b *Box) readRows(ctx context.Context, laneHold, where string, limit int, args ...any) (batch, error) {
	d := b.opts.Dialect
	smallBytes := batchBytes / limit // a larger message is read by a second query, once the sizes are known
	statement, args := d.planned("SELECT o.seq, o.id, o.hold, o.place, o.lane, o.size, o.destination, COALESCE(o.reason, ''), "+
		"CASE WHEN o.size <= "+strconv.Itoa(smallBytes)+" THEN o.message END, COALESCE("+laneHold+", 0) "+
		"FROM "+d.byIndex(b.tables.rows+" o", b.tables.byHold)+" WHERE "+where+" LIMIT "+strconv.Itoa(limit), args)
	began := b.timers.Time()
	found, err := onConn(ctx, b, statementTimeout, func(ctx context.Context, conn *sql.Conn) (found batch, err error) {
		found.rows, err = query(ctx, conn, scanRow, statement, args...)
		found.took = b.since(began)
		if d == MySQL && len(found.rows) > 0 && found.rows[0].hold <= 0 && err == nil { // a held row has been through this
			err = b.flushRedoLog(ctx, conn)
		}
		return found, err
	})
	if err != nil {
		return batch{took: b.since(began)}, err
	}
	found.more = len(found.rows) == limit
	bytes := int64(0)
	for i, r := range found.rows {
		if i > 0 && bytes+r.size > batchBytes {
			found.rows = found.rows[:i]
			found.more = true
			break
		}
		bytes += r.size
	}
	found.rows, err = b.readLarge(ctx, found.rows, int64(smallBytes), bytes)
	return found, err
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

// selectFirstWaiting returns the query for the first row that is not relayed yet and meets a condition. direction is ASC or DESC, by seq.
//
// Marked rows are many while the bucket is down, so with such a broker the query sorts the others. Otherwise it walks the primary key,
// whatever the backlog. Adding 0 keeps a column from its index.
func (b *Box) selectFirstWaiting(columns, where, direction string) string {
	from, hold, seq := b.tables.rows, "hold + 0", "seq"
	if marksRows(b.identity()) {
		from = b.opts.Dialect.byIndex(from, b.tables.byHold)
		hold = "hold"
		seq = "seq + 0"
	}
	return fmt.Sprintf("SELECT %s FROM %s WHERE %s >= 0 AND %s ORDER BY %s %s LIMIT 1", columns, from, hold, where, seq, direction)
}
