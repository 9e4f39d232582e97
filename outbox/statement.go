package outbox

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/boursemq/bourse/internal/chans"
	"github.com/boursemq/bourse/internal/errtext"
	"github.com/boursemq/bourse/internal/guard"
)

// statementTimeout limits each of the relay's statements, so that a half-open connection does not stop it for good.
const statementTimeout = 10 * time.Second

// querier is a sql.DB, a sql.Conn or a sql.Tx.
type querier interface {
	QueryContext(ctx context.Context, query string, args ...any) (*sql.Rows, error)
}

// query returns all rows of a query, each converted by scan.
func query[T any](ctx context.Context, on querier, scan func(*sql.Rows) (T, error), statement string, args ...any) ([]T, error) {
	rows, err := on.QueryContext(ctx, statement, args...)
	if err != nil {
		return nil, err
	}
	defer func() { _ = rows.Close() }() // rows.Err has the error
	var all []T
	for rows.Next() {
		v, err := scan(rows)
		if err != nil {
			return nil, err
		}
		all = append(all, v)
	}
	return all, rows.Err()
}

func scanValue[T any](rows *sql.Rows) (v T, err error) {
	err = rows.Scan(&v)
	return v, err
}

// within calls f with a time limit. It returns at the limit even if f does not: some drivers cancel a statement by asking the server, and
// then wait for an answer that a dead connection never brings. So f must change nothing that its caller reads.
func within[T any](ctx context.Context, b *Box, limit time.Duration, f func(context.Context) (T, error)) (T, error) {
	type result struct {
		value T
		err   error
	}
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	done := make(chan result, 1)
	// The goroutine ends when the driver returns, at the latest when TCP gives up the connection. Nothing waits for it beyond the limit.
	go func() {
		var r result
		if err := (guard.Guard{Log: b.log}).Call("the database driver", "", "", func() { r.value, r.err = f(ctx) }); err != nil {
			r.err = err
		}
		done <- r
	}()
	r, known := chans.Await(ctx, done)
	if !known {
		r.err = errtext.Errorf("the database has not answered: %w", ctx.Err())
	}
	return r.value, r.err
}

// onConn is within for statements on one connection, which is the spare if that is free.
func onConn[T any](ctx context.Context, b *Box, limit time.Duration, f func(context.Context, *sql.Conn) (T, error)) (T, error) {
	var waiting atomic.Bool
	waiting.Store(true)
	value, err := within(ctx, b, limit, func(ctx context.Context) (value T, err error) {
		s := spareOf(b.db)
		conn, err := s.take(ctx, b.db)
		waiting.Store(err != nil && ctx.Err() != nil)
		if err != nil {
			return value, err
		}
		usable := false
		defer func() {
			if usable {
				s.put(conn)
			} else {
				giveBack(conn)
			}
		}()
		value, err = f(ctx, conn)
		usable = err == nil || isBusy(err)
		return value, err
	})
	if waiting.Load() && errors.Is(err, context.DeadlineExceeded) {
		err = b.noConnection()
	}
	return value, err
}

// noConnection returns the error for a wait for a connection that has timed out.
func (b *Box) noConnection() error {
	cause := "the database does not answer, or the pool is exhausted"
	if s := b.db.Stats(); s.MaxOpenConnections > 0 && s.InUse >= s.MaxOpenConnections {
		cause = fmt.Sprintf("the pool is exhausted, with %d of %d in use", s.InUse, s.MaxOpenConnections)
	}
	return errtext.Errorf("no connection of the sql.DB is free: %s; hold no transaction or rows while you wait for a job, "+
		"or enlarge the pool: %w", cause, context.DeadlineExceeded)
}

// read runs a query of the relay.
func read[T any](ctx context.Context, b *Box, scan func(*sql.Rows) (T, error), statement string, args ...any) ([]T, error) {
	statement, args = b.opts.Dialect.planned(statement, args)
	return onConn(ctx, b, statementTimeout, func(ctx context.Context, conn *sql.Conn) ([]T, error) {
		return query(ctx, conn, scan, statement, args...)
	})
}

// write runs a statement of the relay in a transaction of its own, and returns the number of affected rows.
func (b *Box) write(ctx context.Context, statement string, args ...any) (int64, error) {
	statement, args = b.opts.Dialect.planned(statement, args)
	return onConn(ctx, b, statementTimeout, func(ctx context.Context, conn *sql.Conn) (int64, error) {
		return b.writeOn(ctx, conn, statement, args)
	})
}

func (b *Box) writeOn(ctx context.Context, conn *sql.Conn, statement string, args []any) (int64, error) {
	if b.opts.Dialect == SQLite {
		return b.execOnSQLite(ctx, conn, statement, args)
	}
	n, err := exec(ctx, conn, statement, args...)
	if err != nil {
		b.discard(ctx, conn)
	}
	return n, err
}

// discard closes the connection of a write that has failed. A switchover can make a server read-only without closing its connections, and
// the pool would keep them.
func (b *Box) discard(ctx context.Context, conn *sql.Conn) {
	if b.opts.Dialect == Postgres {
		// A sql.DB in front of a pgx pool only releases the connection to that pool, which closes it if it is in a transaction.
		_, _ = conn.ExecContext(ctx, "BEGIN") // an error means that the connection is lost, or that the next write tries again
	}
	_ = conn.Raw(func(any) error { return driver.ErrBadConn }) // it returns that error
}

// exec runs a statement, and returns the number of affected rows.
func exec(ctx context.Context, on Execer, statement string, args ...any) (int64, error) {
	result, err := on.ExecContext(ctx, statement, args...)
	if err != nil {
		return 0, err
	}
	return result.RowsAffected()
}

// sleep waits for d, or for a signal on wake, which may be nil. It returns false if ctx has ended.
func (b *Box) sleep(ctx context.Context, d time.Duration, wake <-chan struct{}) bool {
	if d > 0 {
		due := make(chan struct{})
		stop := b.timers.AfterFunc(d, func() { close(due) })
		defer stop()
		select {
		case <-due:
		case <-wake:
		case <-ctx.Done():
		}
	}
	return ctx.Err() == nil
}
