package outbox

import (
	"context"
	"slices"
	"strconv"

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
	last := "SELECT id, is_row, body FROM " + dialect.byIndex(b.tables.runs, b.tables.runsByJob) +
		" WHERE job = ? ORDER BY seq DESC LIMIT 1"
	key := clause{
		text: "SELECT CASE WHEN body IS NULL OR body = ? THEN id ELSE " + dialect.derivedKey("id") + " END AS v FROM (" + last + ") l " +
			"WHERE is_row = 1 AND (body IS NULL OR " + dropped.text + ") AND " + when.text,
		args: slices.Concat([]any{body, historyOf(d.Queue, d.ID)}, dropped.args, when.args),
	}
	return t.writeIfFound(ctx, key, dialect.insertUnlessExists(b.tables.once+" (id, created) SELECT v, ? "+fromFound), b.nowMicros())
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
