package main

// The outbox. This file knows nothing of the shop, and is the one to copy.

import (
	"bytes"
	"cmp"
	"context"
	"crypto/rand"
	"database/sql"
	"encoding/gob"
	"errors"
	"fmt"
	"log/slog"
	"time"

	"github.com/boursemq/bourse"
)

// All statements run on SQLite and on PostgreSQL.
var outboxSchema = []string{
	`CREATE TABLE IF NOT EXISTS outbox (
		id       TEXT PRIMARY KEY,
		route    TEXT NOT NULL,
		message  BYTEA NOT NULL,
		created  BIGINT NOT NULL,
		refusals BIGINT NOT NULL DEFAULT 0
	)`,
	`CREATE INDEX IF NOT EXISTS outbox_order ON outbox (refusals, created)`,
	`CREATE TABLE IF NOT EXISTS done (queue TEXT, id TEXT, created BIGINT NOT NULL, PRIMARY KEY (queue, id))`,
}

// dedup is for each queue that the relay publishes to. Only rows that were published and not yet deleted come again, and they are among
// the newest. So the window is as long as it can be, to outlast a down time, and few ids are enough.
var dedup = bourse.Dedup{Window: bourse.MaxDedupWindow, MaxIDs: 100_000}

// Messages are stored with gob, which keeps the types of their headers.
func init() { gob.Register(time.Time{}) }

// addJob adds m to tx, and returns its id. The job exists if and only if tx commits. m may come from Kind.Message. Its Delay counts from
// when the relay publishes it. The column route is for people who look into the table.
//
// The id is random unless m has one, which no other job may ever have. A counter may give a number again: SQLite's rowid does when the
// table was empty, and a sequence after a restore. The queue would take that job for a duplicate, and drop it.
func addJob(ctx context.Context, tx *sql.Tx, m bourse.Message) (id string, err error) {
	var encoded bytes.Buffer
	if err := gob.NewEncoder(&encoded).Encode(m); err != nil {
		return "", err
	}
	id = cmp.Or(m.ID, rand.Text())
	_, err = tx.ExecContext(ctx, `INSERT INTO outbox (id, route, message, created) VALUES ($1, $2, $3, $4)`,
		id, cmp.Or(m.Exchange, m.RoutingKey), encoded.Bytes(), time.Now().UnixMicro())
	return id, err
}

// A relay moves the rows of the outbox into the queues. Several may work on one table, if they publish to the same broker or cluster.
type relay struct {
	db    *sql.DB
	b     *bourse.Broker
	woken chan struct{} // sent by wake, received by run, never closed
}

const batchRows = 100

func newRelay(db *sql.DB, b *bourse.Broker) *relay {
	return &relay{db: db, b: b, woken: make(chan struct{}, 1)}
}

// wake tells the relay that a transaction with jobs has committed. Without it they wait for up to a second.
func (r *relay) wake() {
	select {
	case r.woken <- struct{}{}:
	default:
	}
}

// run moves rows until ctx ends. After an error it tries again, since the rows are still there.
func (r *relay) run(ctx context.Context) {
	for ctx.Err() == nil {
		more, err := r.move(ctx)
		if err != nil && ctx.Err() == nil {
			slog.Error("relay failed, jobs stay in the outbox", "err", err)
		}
		if !more {
			select {
			case <-ctx.Done():
			case <-r.woken:
			case <-time.After(time.Second):
			}
		}
	}
}

// move publishes one batch of rows, and then deletes those that the broker has confirmed. A crash in between publishes them again, with
// the same ids. more says that it is worth calling again at once.
func (r *relay) move(ctx context.Context) (more bool, err error) {
	jobs, err := r.read(ctx)
	if err != nil || len(jobs) == 0 {
		return false, err
	}
	outcomes := make([]error, len(jobs))
	if err := r.b.PublishBatch(ctx, jobs); err != nil {
		batch, ok := errors.AsType[*bourse.BatchError](err)
		if !ok {
			return false, err
		}
		outcomes = batch.Errs
	}
	var refusal error // the first one
	err = transact(ctx, r.db, func(tx *sql.Tx) error {
		for i, job := range jobs {
			statement := `DELETE FROM outbox WHERE id = $1`
			if outcomes[i] != nil {
				// The row stays, and goes behind the others: a queue that is full or missing holds up no other.
				statement = `UPDATE outbox SET refusals = refusals + 1 WHERE id = $1`
			}
			if _, err := tx.ExecContext(ctx, statement, job.ID); err != nil {
				return err
			}
			if outcomes[i] == nil {
				more = len(jobs) == batchRows
			} else if refusal == nil {
				refusal = fmt.Errorf("job %s for %q: %w", job.ID, cmp.Or(job.Exchange, job.RoutingKey), outcomes[i])
			}
		}
		return nil
	})
	return more && err == nil, errors.Join(err, refusal)
}

// read returns the oldest rows. It does not remember how far it came: transactions commit in another order than they insert, so a row
// may appear that is older than those already moved.
func (r *relay) read(ctx context.Context) (jobs []bourse.Message, err error) {
	rows, err := r.db.QueryContext(ctx, `SELECT id, message FROM outbox ORDER BY refusals, created LIMIT $1`, batchRows)
	if err != nil {
		return nil, err
	}
	defer rows.Close()
	for rows.Next() {
		var id string
		var encoded []byte
		if err := rows.Scan(&id, &encoded); err != nil {
			return nil, err
		}
		var job bourse.Message
		if err := gob.NewDecoder(bytes.NewReader(encoded)).Decode(&job); err != nil {
			slog.Error("cannot decode an outbox row", "id", id, "err", err)
			job = bourse.Message{} // which no queue takes, so the row stays
		}
		job.ID = id
		job.Mandatory = true // else a job for a queue that does not exist is confirmed and dropped
		jobs = append(jobs, job)
	}
	return jobs, rows.Err()
}

// once is for handlers: it runs f in a transaction, unless one has committed for this job before. A job comes again if the process dies
// between that commit and the ack, or if its row was published again when the queue had forgotten the id.
func once(ctx context.Context, db *sql.DB, d *bourse.Delivery, f func(*sql.Tx) error) error {
	return transact(ctx, db, func(tx *sql.Tx) error {
		result, err := tx.ExecContext(ctx, `INSERT INTO done (queue, id, created) VALUES ($1, $2, $3) ON CONFLICT DO NOTHING`,
			d.Queue, d.ID, time.Now().UnixMicro())
		if err != nil {
			return err
		}
		if n, err := result.RowsAffected(); err != nil || n == 0 {
			return err
		}
		return f(tx)
	})
}

// transact runs f in a transaction, and commits that if f returns nil.
func transact(ctx context.Context, db *sql.DB, f func(*sql.Tx) error) error {
	tx, err := db.BeginTx(ctx, nil)
	if err != nil {
		return err
	}
	defer func() { _ = tx.Rollback() }() // does nothing after the commit
	if err := f(tx); err != nil {
		return err
	}
	return tx.Commit()
}
