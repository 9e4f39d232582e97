package outbox

import (
	"cmp"
	"context"
	"database/sql"
	"database/sql/driver"
	"encoding/hex"
	"errors"
	"maps"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/guard"
	"github.com/boursemq/bourse/internal/jobs/identity"
	"github.com/boursemq/bourse/internal/route"
)

// Header, "bourse.outbox", identifies the row of a job for Once. The outbox sets it, and it counts against the limits of headers.
const Header = identity.RowHeader

// Execer is an open transaction: a *sql.Tx, that of an ORM, or a result of Pgx. Its statements must reach the driver unchanged.
type Execer interface {
	ExecContext(ctx context.Context, query string, args ...any) (sql.Result, error)
}

// Pgx adapts a pgx.Tx.
//
//	id, err := welcome.Enqueue(ctx, box.Tx(outbox.Pgx(tx)), user)
func Pgx[R interface{ RowsAffected() int64 }](tx interface {
	Exec(context.Context, string, ...any) (R, error)
}) Execer {
	return adapter{tx: tx, exec: func(ctx context.Context, query string, args []any) (sql.Result, error) {
		tag, err := tx.Exec(ctx, query, args...)
		if err != nil {
			return nil, err
		}
		return driver.RowsAffected(tag.RowsAffected()), nil
	}}
}

type adapter struct {
	tx   any
	exec func(ctx context.Context, query string, args []any) (sql.Result, error)
}

func (a adapter) ExecContext(ctx context.Context, query string, args ...any) (sql.Result, error) {
	return a.exec(ctx, query, args)
}

// checkTransaction refuses a pool of connections, whose statements would commit by themselves. A single connection passes, since its
// transaction may have been begun by a statement.
func checkTransaction(e Execer) error {
	var tx any = e
	if a, ok := e.(adapter); ok {
		tx = a.tx
	}
	type pgxPool interface {
		Ping(context.Context) error
		Reset()
	}
	type gormPool interface{ GetDBConn() (*sql.DB, error) } // with prepared statements
	if tx == nil || guard.NilPointer(tx) {
		return engine.Invalid("tx", "is nil")
	}
	switch tx.(type) {
	case interface{ Commit() error }: // the transaction of an ORM may also have the methods of its pool
	case interface{ Stats() sql.DBStats }, pgxPool, gormPool:
		return engine.Invalid("tx", "is a %T, which is a pool and not a transaction; use Box.Transact, or begin one", tx)
	}
	return nil
}

// Tx adds jobs to one transaction. It is a bourse.Enqueuer. It is no bourse.Submitter, because only the broker can tell whether a job is a
// duplicate, and it sees the job after the commit.
type Tx struct {
	box *Box
	tx  Execer
}

// Tx returns the Enqueuer for an open transaction on the database of b. The jobs are enqueued if and only if tx commits. A rollback to a
// savepoint discards those since the savepoint. If tx is a pool such as a *sql.DB, the methods of the result return a *bourse.InvalidError.
func (b *Box) Tx(tx Execer) *Tx { return &Tx{box: b, tx: tx} }

// Enqueue is bourse.Broker.Enqueue as part of the transaction. It runs one INSERT, and never waits for the broker. It returns the
// Message.ID, which is generated if m has none.
//
// A Delay counts from this call, and a TTL from the arrival in the queue. Transient is ignored. A duplicate of a unique job is no error:
// its queue drops it. Nor is a missing or full queue: the row then stays in the table until the queue takes it.
//
// Errors: a *bourse.InvalidError or bourse.ErrNotFound if no queue could ever take m, and those of the database.
func (t *Tx) Enqueue(ctx context.Context, queue string, m bourse.Message) (id string, err error) {
	m.Exchange = ""
	m.RoutingKey = queue
	m.MoreKeys = nil
	id, err = t.add(ctx, &m)
	if err != nil {
		return "", errorf("enqueue to %.255q: %w", queue, err)
	}
	return id, nil
}

// Publish is Enqueue for a message to any exchange. It is routed after the commit. If it matches no binding then, it is dropped, unless it
// is Mandatory. A message to the default exchange waits for its queue.
func (t *Tx) Publish(ctx context.Context, m bourse.Message) error {
	if _, err := t.add(ctx, &m); err != nil {
		return errorf("%w", backend.PublishError(backend.MessageOf(&m), err))
	}
	return nil
}

func (t *Tx) add(ctx context.Context, m *bourse.Message) (id string, err error) {
	b := t.box
	if err := checkTransaction(t.tx); err != nil {
		return "", err
	}
	if err := b.prepare(m, hex.EncodeToString(newRowID())); err != nil {
		return "", err
	}
	column := b.withOrigin(b.counters.nextID(destinationOf(m), b.timers.Time()), m)
	if err := b.insert(ctx, t.tx, column, m, encode(m), b.nowMicros()); err != nil {
		return "", err
	}
	b.pace.inserted()
	b.watchForStall()
	return m.ID, nil
}

// prepare validates m as a publish would, and makes it the message that the relay publishes.
func (b *Box) prepare(m *bourse.Message, rowID string) error {
	if m.Exchange == "" && len(m.MoreKeys) == 0 && route.ValidateName("", m.RoutingKey) != nil {
		return backend.NoQueue(m.RoutingKey)
	}
	if err := route.ValidateKey("Message.Exchange", m.Exchange); err != nil {
		return err
	}
	if err := b.checkUnique(backend.MessageOf(m)); err != nil {
		return err
	}
	m.ID = cmp.Or(identity.PublishedID(backend.MessageOf(m)), rowID)
	m.Mandatory = m.Mandatory || m.Exchange == ""
	m.Transient = false
	headers := make(map[string]any, len(m.Headers)+1)
	maps.Copy(headers, m.Headers)
	headers[Header] = rowID
	m.Headers = headers
	if err := backend.MessageOf(m).Check(b.parts.Backend.BodyLimit(), b.parts.Clock); err != nil {
		if wrong, ok := errors.AsType[*bourse.InvalidError](err); ok && wrong.Field == "Message.Headers" {
			return engine.Invalid(wrong.Field, "%s (the outbox adds the header %s)", wrong.Reason, Header)
		}
		return err
	}
	if m.Delay > 0 {
		m.DeliverAt = b.parts.Clock.Shown().Add(m.Delay)
		m.Delay = 0
	}
	return nil
}

// Transact runs f in a transaction with the default isolation level, and commits it if f returns nil. An error or a panic in f rolls it
// back, and is passed on unchanged. After the commit Transact wakes the relay, which otherwise finds the jobs a little later.
//
// If the commit itself fails, the database may still have committed. The jobs are then enqueued too.
func (b *Box) Transact(ctx context.Context, f func(tx *sql.Tx) error) error {
	b.letRelayWrite(ctx)
	return b.transact(ctx, b.db, f)
}

// beginner is a sql.DB or a sql.Conn.
type beginner interface {
	BeginTx(ctx context.Context, opts *sql.TxOptions) (*sql.Tx, error)
}

func (b *Box) transact(ctx context.Context, on beginner, f func(tx *sql.Tx) error) error {
	tx, err := on.BeginTx(ctx, nil)
	if err != nil {
		return errorf("begin a transaction: %w", err)
	}
	defer func() { _ = tx.Rollback() }() // does nothing after the commit
	inserts := b.pace.inserts.Load()
	if err := f(tx); err != nil {
		return err
	}
	if err := tx.Commit(); err != nil {
		return errorf("commit: %w", err)
	}
	if b.pace.inserts.Load() != inserts {
		b.pace.committed()
	}
	return nil
}
