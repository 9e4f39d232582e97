package outbox

import (
	"context"
	"database/sql"
)

// InnoDB shows a commit to other connections before its redo log is on disk, unless there is a binary log. A crash then undoes the commit.
// So what this package has read on MySQL must not reach the broker until it has committed a write of its own, which fsyncs the log up to
// there. The connection that has read must also outlive that commit, or the server may have crashed and restarted between the two.
//
// PostgreSQL and SQLite show a commit only when it is durable.

// flushRedoLog makes all commits durable that MySQL has shown so far. It writes a second row in the table of the lease, since a standby
// watches the first.
func (b *Box) flushRedoLog(ctx context.Context, conn *sql.Conn) error {
	_, err := b.writeOn(ctx, conn,
		"INSERT INTO "+b.tables.lease+" (id, holder, beat, millis) VALUES (2, '', 0, 0) ON DUPLICATE KEY UPDATE beat = beat + 1", nil)
	return err
}

// flushRedoLogAtCommit makes the commit of t one of a write. It inserts a record that nothing reads, and that is soon pruned.
func (t *Tx) flushRedoLogAtCommit(ctx context.Context) error {
	_, err := t.tx.ExecContext(ctx, "INSERT INTO "+t.box.tables.once+" (id, created) VALUES (?, 0)", newRowID())
	return err
}

// awaitDurableRecords returns when the records that t has found are durable. The caller may roll t back, so that takes another connection.
func (t *Tx) awaitDurableRecords(ctx context.Context) error {
	b := t.box
	if b.opts.Dialect != MySQL {
		return nil
	}
	_, err := onConn(ctx, b, statementTimeout, func(ctx context.Context, conn *sql.Conn) (any, error) {
		return nil, b.flushRedoLog(ctx, conn)
	})
	if err != nil {
		return errorf("First needs a second connection to skip a job, and Once does not: %w", err)
	}
	_, err = t.tx.ExecContext(ctx, "DO 0")
	return err
}
