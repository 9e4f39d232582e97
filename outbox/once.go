package outbox

import (
	"cmp"
	"context"
	"database/sql"
	"errors"
	"strconv"
	"time"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/jobs/identity"
	"github.com/boursemq/bourse/internal/jobs/stepcontext"
)

// Once makes the database changes of a handler happen once. It runs f in a transaction as Transact does, and records the job in the same
// transaction. If the job is recorded already, it returns nil without calling f. A concurrent duplicate waits for the outcome of the first.
// Effects outside the transaction, such as an email, can still happen twice. A second call for the same job is skipped too. The
// exception is a durable job: with the context that durable.Step passes to its function, Once applies once in each step, and with that of
// the handler once outside the steps.
//
// A job is identified by its queue, its Message.ID and its row in the outbox. So each run of a unique job applies, and so does the copy in
// each queue of a fan-out. A retry, or a dead letter that is replayed, is the same job. A handler that publishes its own message as a new
// job must clear the ID, or enqueue it through the outbox. Jobs are remembered for Options.Remember.
//
// The OnEnd of a flow applies once at each end of that flow. Once asks the broker which end it is, and fails if it gets no answer.
//
// A queue with Dedup.UntilDone or UntilStarted may have dropped a later row as a duplicate of a job that is recorded. Once then applies
// the job again, in place of that row. If the relay is publishing such a row, Once waits for the outcome.
//
// A job that did not come through an outbox is identified by its queue and its ID. If its Kind is unique, each arrival in the queue is a
// job. A replay arrives anew, so for a replayed unique job Once returns bourse.ErrPrecondition if any run of it is recorded.
//
// With Dedup.UntilStarted and ReplaceWaiting or DebounceWaiting, a job only takes the place of a dropped row with the same body. It never
// takes the place of a job that was enqueued without the outbox. If no relay finishes the publish that Once waits for within Options.Lease
// and a minute, and the later job is not in the queue, the earlier job runs again.
func (b *Box) Once(ctx context.Context, d *bourse.Delivery, f func(tx *sql.Tx) error) error {
	for pause := minPause; ; pause = min(2*pause, maxWaitPause) {
		err := b.tryOnce(ctx, d, f)
		if !errors.Is(err, errUnanswered) {
			return err
		}
		if !b.sleep(ctx, pause, nil) {
			return errorf("%w: %w", err, ctx.Err())
		}
	}
}

func (b *Box) tryOnce(ctx context.Context, d *bourse.Delivery, f func(tx *sql.Tx) error) error {
	err := b.Transact(ctx, func(tx *sql.Tx) error {
		t := b.Tx(tx)
		first, err := t.recordDelivery(ctx, d)
		if err != nil {
			return err
		}
		if first {
			return f(tx)
		}
		if b.opts.Dialect == MySQL {
			return t.flushRedoLogAtCommit(ctx)
		}
		if _, inStep := stepcontext.From(ctx, d); inStep {
			return nil // the commit keeps the decision for the later steps
		}
		return errRecorded
	})
	if errors.Is(err, errRecorded) {
		return nil
	}
	return err
}

// errRecorded makes Transact roll back, which saves a duplicate the fsync. It never leaves Once.
var errRecorded = errors.New("the job is recorded")

// First is Box.Once for a transaction that you have begun yourself, for example with pgx or an ORM. It records the job in the transaction,
// and reports whether the job is new. If it is, make your changes and commit. Otherwise make none, and return nil from the handler. You may
// then roll back, except in a durable job. One transaction may record several jobs. Where Once would wait for the relay, First returns
// an error of bourse.RetryAfter. On MySQL, a job that is not new takes another connection of the sql.DB for one statement.
func (t *Tx) First(ctx context.Context, d *bourse.Delivery) (bool, error) {
	first, err := t.recordDelivery(ctx, d)
	if err != nil || first {
		return first, err
	}
	return false, t.awaitDurableRecords(ctx)
}

func (t *Tx) recordDelivery(ctx context.Context, d *bourse.Delivery) (bool, error) {
	if d == nil || d.ID == "" {
		return false, errorf("%w", engine.Invalid("Delivery.ID", "is empty, so the job cannot be told from others"))
	}
	first, err := t.firstInJobOrStep(ctx, d)
	if err != nil {
		return false, errorf("record job %.255q: %w", d.ID, err)
	}
	return first, nil
}

func (t *Tx) firstInJobOrStep(ctx context.Context, d *bourse.Delivery) (bool, error) {
	if err := checkTransaction(t.tx); err != nil {
		return false, err
	}
	end, err := t.box.endOf(ctx, d)
	if err != nil {
		return false, err
	}
	key, first, err := t.firstByKey(ctx, d)
	if err != nil || end == nil {
		return first, err
	}
	return t.firstAtEnd(ctx, d, *end, key, first)
}

// firstByKey records the job, or the step that ctx belongs to. It returns its key, and whether it is new.
func (t *Tx) firstByKey(ctx context.Context, d *bourse.Delivery) (key []byte, first bool, err error) {
	if step, ok := stepcontext.From(ctx, d); ok {
		first, err = t.firstInStep(ctx, d, step)
		return identity.StepKey(step.Job, step.Name), first, err
	}
	first, err = t.first(ctx, d)
	return jobKey(d), first, err
}

func (t *Tx) first(ctx context.Context, d *bourse.Delivery) (bool, error) {
	if first, err := t.firstInOldTable(ctx, d); err != nil || !first {
		return false, err
	}
	first, err := t.recordJob(ctx, d)
	if err != nil || !sharesID(d) {
		return first, err
	}
	if !first {
		first, err = t.standIn(ctx, d, always)
	}
	if err != nil || !first {
		return false, err
	}
	return true, t.beginRun(ctx, d)
}

// sharesID reports whether other jobs may have the ID of d.
func sharesID(d *bourse.Delivery) bool { return hasOwnID(&d.Message) || identity.IsUniqueID(d.ID) }

// jobKey returns the key by which Once records d.
func jobKey(d *bourse.Delivery) []byte {
	return identity.OnceKey(d.Queue, backend.MessageOf(&d.Message), d.EnqueuedAt)
}

// keyOf is jobKey for a message that has come through an outbox.
func keyOf(queue string, m *bourse.Message) []byte {
	return identity.RowKey(queue, backend.MessageOf(m))
}

// record inserts a key, and reports whether it is new.
func (t *Tx) record(ctx context.Context, key []byte) (bool, error) {
	b := t.box
	d := b.opts.Dialect
	n, err := exec(ctx, t.tx, d.bind(d.insertUnlessExists(b.tables.once+" (id, created) VALUES (?, ?)")), key, b.nowMicros())
	return n > 0, err
}

const (
	pruneRows  = 1000
	prunePause = time.Minute
)

// forgottenBefore returns the time of the oldest record that must be kept. Options.Remember is not bourse.NoLimit.
func (b *Box) forgottenBefore() int64 { return b.nowMicros() - b.opts.Remember.Microseconds() }

// pruneOnce deletes what Once no longer has to remember, until the term ends. It uses at most half of the time of one connection.
func (t *term) pruneOnce() {
	var f failures
	for t.opts.Remember != bourse.NoLimit && t.ctx.Err() == nil {
		began := t.timers.Time()
		moreJobs, jobsErr := t.pruneSome(t.tables.once)
		moreRuns, runsErr := t.pruneSome(t.tables.runs)
		if !t.pauseAfter(&f, cmp.Or(jobsErr, runsErr)) {
			continue
		}
		pause := min(prunePause, max(t.opts.Remember/2, t.opts.Poll))
		if moreJobs || moreRuns {
			pause = t.since(began)
		}
		t.sleep(t.ctx, pause, nil)
	}
}

// pruneSome reads keys and then deletes them. A DELETE by time would lock gaps on MySQL, and wait for the transactions of handlers.
func (t *term) pruneSome(table string) (more bool, err error) {
	d := t.opts.Dialect
	before := t.forgottenBefore()
	keys, err := read(t.grace, t.Box, scanValue[[]byte],
		"SELECT id FROM "+table+" WHERE created < ? ORDER BY created LIMIT "+strconv.Itoa(pruneRows), before)
	if len(keys) == 0 || err != nil {
		return false, err
	}
	these := d.bytesIn("id", keys)
	_, err = t.write(t.grace, d.deleteByKey(table)+" WHERE "+these.text+" AND created < ?", append(these.args, before)...)
	return len(keys) == pruneRows, err
}
