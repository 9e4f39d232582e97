package main

// This file is the outbox. It knows nothing of the shop, so you can copy it.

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

// dedup is the setting for each queue that the relay publishes to. The only rows that are published twice are those that were not yet
// deleted, and they are among the newest. So few ids are enough, and the window is as long as possible, to outlast a downtime.
var dedup = bourse.Dedup{Window: bourse.MaxDedupWindow, MaxIDs: 100_000}

// Messages are stored with gob, which keeps the types of their headers.
func init() { gob.Register(time.Time{}) }

// addJob adds m to tx, and returns its id. The job exists if and only if tx commits. m may come from Kind.Message. Its Delay counts from
// when the relay publishes it. The column route is only for people who inspect the table.
//
// The id is random unless m has one, which must be unique forever. Do not use a counter, which can repeat a number: SQLite's rowid does
// once the table is empty, and a sequence does after a restore. The queue would take the new job for a duplicate, and drop it.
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

// wake tells the relay that a transaction with jobs has committed. Without this call, the jobs wait for up to a second.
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

// move publishes one batch of rows, and then deletes those that the broker has confirmed. After a crash in between they are published
// again, with the same ids. more reports whether further rows may be waiting.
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
	var refusal error // the first refused job's error
	err = transact(ctx, r.db, func(tx *sql.Tx) error {
		for i, job := range jobs {
			statement := `DELETE FROM outbox WHERE id = $1`
			if outcomes[i] != nil {
				// The row stays, and sorts after the others, so that a full or missing queue does not hold up the other queues.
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

// read returns the oldest rows. It keeps no cursor, because transactions may commit in a different order than they insert: a row can appear
// that is older than those already moved.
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
			job = bourse.Message{} // no queue takes this message, so the row stays
		}
		job.ID = id
		job.Mandatory = true // otherwise a job for a missing queue would be confirmed and dropped
		jobs = append(jobs, job)
	}
	return jobs, rows.Err()
}

// once makes a handler idempotent: it runs f in a transaction, unless such a transaction has already committed for this job. A job is
// redelivered if the process dies between that commit and the ack, or if its row is published again after the queue has forgotten the id.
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

// transact runs f in a transaction, and commits it if f returns nil.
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
