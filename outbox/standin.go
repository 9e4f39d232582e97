package outbox

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"strconv"
	"time"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/backend"
)

// standIn reports whether a job that is recorded applies in place of the row that ends its history, and records that. when is a further
// condition. unique.go explains the history.
//
// A job with the row's body records the row, which is skipped if it arrives after all. A job with another body is no substitute, so it
// records a key that is derived from the row's.
func (t *Tx) standIn(ctx context.Context, d *bourse.Delivery, when clause) (bool, error) {
	b := t.box
	dialect := b.opts.Dialect
	queue, _ := backend.LatestTopology(b.parts.Backend, b.log).Named(d.Queue)
	body := digest(string(d.Body))
	dropped := clause{text: "body <> ?", args: []any{storedBody}}
	if neverDrops(&queue) {
		dropped = clause{text: "body = ?", args: []any{body}} // the latest content must run
	}
	if queue.Dedup.UntilStarted && d.Failures > 0 && d.Deliveries == d.Failures+1 {
		// Each delivery has failed, so the job has counted as started ever since its run. No row was dropped because of it.
		when = and(when, not(clause{text: "EXISTS (SELECT 1 FROM " + b.tables.runs + " WHERE id = ?)", args: []any{runOf(d)}}))
	}
	dropped.text = "is_row = 1 AND (body IS NULL OR " + dropped.text + ")"
	when = and(and(dropped, when), not(b.hasMarker("m.body IS NOT NULL")))
	if due, err := t.finds(ctx, b.lastOfHistory(d, anyValue, when)); err != nil || !due {
		return false, err
	}
	if queue.Dedup.UntilStarted {
		when = and(when, b.notInQueue(ctx, d))
	}
	if unanswered, err := t.finds(ctx, b.lastOfHistory(d, anyValue, and(when, b.hasMarker("m.body IS NULL")))); err != nil || unanswered {
		return false, cmp.Or(err, bourse.RetryAfter(errUnanswered, unansweredPause))
	}
	key := clause{text: "CASE WHEN body IS NULL OR body = ? THEN id ELSE " + dialect.derivedKey("id") + " END", args: []any{body}}
	record := dialect.insertUnlessExists(b.tables.once + " (id, created) SELECT v, ? " + fromFound)
	return t.writeIfFound(ctx, b.lastOfHistory(d, key, when), record, b.nowMicros())
}

var errUnanswered = errors.New("the relay has yet to learn whether the queue has dropped a later job with this ID; try again")

const (
	// unansweredPause is the backoff of a job that gets errUnanswered from First. The default retries outlast a marker with it.
	unansweredPause = 5 * time.Second
	// markerLife is how long a marker counts after the lease of its relay. A relay that predates markers would never remove it.
	markerLife = time.Minute
)

var anyValue = clause{text: "1"}

// lastOfHistory returns the query for a value of the last entry in the history of d, if that entry meets a condition.
func (b *Box) lastOfHistory(d *bourse.Delivery, value, when clause) clause {
	runs := b.opts.Dialect.byIndex(b.tables.runs, b.tables.runsByJob)
	return clause{
		text: "SELECT " + value.text + " AS v FROM (SELECT id, is_row, body FROM " + runs + " WHERE job = ? ORDER BY seq DESC LIMIT 1) l " +
			"WHERE " + when.text,
		args: slices.Concat(value.args, []any{historyOf(d.Queue, d.ID)}, when.args),
	}
}

// hasMarker returns the condition that the entry of lastOfHistory has a marker m in some state.
func (b *Box) hasMarker(state string) clause {
	markers := b.opts.Dialect.byIndex(b.tables.runs+" m", b.tables.runsByJob)
	return clause{
		text: "EXISTS (SELECT 1 FROM " + markers + " WHERE m.job = l.id AND m.created >= ? AND " + state + ")",
		args: []any{b.nowMicros() - (b.opts.Lease + markerLife).Microseconds()},
	}
}

// notInQueue returns the condition that the entry of lastOfHistory is not the row of a job in the queue of d. A relay that has lost the
// broker's answer publishes its row again, and takes it for dropped when it meets itself.
func (b *Box) notInQueue(ctx context.Context, d *bourse.Delivery) clause {
	var keys [][]byte
	ctx = backend.WithWanted(ctx, backend.Wanted{IDs: []string{d.ID}})
	for m, err := range b.broker.Browse(ctx, d.Queue, bourse.BrowseOptions{}) {
		if err == nil && m.ID == d.ID { // after an error the job stands in, since an extra run is better than a lost one
			keys = append(keys, keyOf(d.Queue, &m.Message))
		}
	}
	if len(keys) == 0 {
		return always
	}
	return not(b.opts.Dialect.bytesIn("l.id", keys))
}

// finds reports whether a query has a row. An Execer returns no rows, so it inserts a record that nothing reads.
func (t *Tx) finds(ctx context.Context, query clause) (bool, error) {
	b := t.box
	insert := b.opts.Dialect.insertUnlessExists(b.tables.once + " (id, created) SELECT ?, ? " + fromFound)
	return t.writeIfFound(ctx, query, insert, newRowID(), b.nowMicros())
}

// runOf returns the id of the first run of a message in its history. A copy of the message has arrived at another time.
func runOf(d *bourse.Delivery) []byte {
	return digest("", "run", string(jobKey(d)), strconv.FormatInt(d.EnqueuedAt.UnixNano(), 10))
}

// beginRun adds a run to the history of a job whose ID others may share.
func (t *Tx) beginRun(ctx context.Context, d *bourse.Delivery) error {
	b := t.box
	dialect := b.opts.Dialect
	insert := dialect.bind(dialect.insertUnlessExists(b.tables.runs + " (id, job, is_row, created) VALUES (?, ?, 0, ?)"))
	n, err := exec(ctx, t.tx, insert, runOf(d), historyOf(d.Queue, d.ID), b.nowMicros())
	if err == nil && n == 0 {
		_, err = exec(ctx, t.tx, insert, newRowID(), historyOf(d.Queue, d.ID), b.nowMicros())
	}
	if err != nil || hasOwnID(&d.Message) {
		return err
	}
	firstRun, err := t.record(ctx, digest(d.Queue, d.ID))
	if err == nil && !firstRun && len(d.Deaths) > 0 {
		return errorf("a run of this unique job is recorded, and may be this dead letter; to apply it anyway, enqueue it again: %w",
			bourse.ErrPrecondition)
	}
	return err
}
