package transactional

import (
	"context"
	"database/sql"
	"log/slog"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/jackc/pgx/v5/stdlib"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/outbox"
)

var orderKind = bourse.Kind[order]{Name: "order", Queue: "orders"}

// outboxSettings say how a contestant uses the outbox. All options of the broker and the outbox have their defaults.
type outboxSettings struct {
	transact bool // Box.Transact on database/sql, instead of a transaction of pgx
	apart    bool // the transactions have a pool and a Box of their own, so the relay learns of them only from the table
}

type outboxQueue struct {
	outboxSettings
	pool   *pgxpool.Pool
	box    *outbox.Box
	broker *bourse.Broker
}

func (settings outboxSettings) start(ctx context.Context, s *site) (queue, error) {
	b, err := bourse.NewBroker(ctx, bourse.Options{Dir: s.dir, Logger: slog.New(slog.DiscardHandler)})
	if err != nil {
		return nil, err
	}
	s.atClose(b.Close)
	if err := b.Declare(ctx, bourse.JobQueue(orderKind.Queue)); err != nil {
		return nil, err
	}
	q, err := settings.open(ctx, s, b)
	if err != nil {
		return nil, err
	}
	s.background(ctx, q.box.Run)
	handler := bourse.Mux(orderKind.Handle(func(_ context.Context, o order, _ *bourse.Delivery) error {
		s.load.handle(o)
		return nil
	}))
	s.background(ctx, func(ctx context.Context) error {
		return b.Work(ctx, orderKind.Queue, handler, bourse.WorkOptions{Concurrency: workers})
	})
	if settings.apart {
		return settings.open(ctx, s, b)
	}
	return q, nil
}

func (settings outboxSettings) open(ctx context.Context, s *site, b *bourse.Broker) (*outboxQueue, error) {
	pool, err := s.pool(ctx)
	if err != nil {
		return nil, err
	}
	db := stdlib.OpenDBFromPool(pool)
	s.atClose(db.Close)
	box, err := outbox.New(db, b, outbox.Options{Dialect: outbox.Postgres})
	if err != nil {
		return nil, err
	}
	return &outboxQueue{outboxSettings: settings, pool: pool, box: box, broker: b}, box.CreateTables(ctx)
}

// background runs f until the site closes.
func (s *site) background(ctx context.Context, f func(context.Context) error) {
	ctx, cancel := context.WithCancel(ctx)
	ended := make(chan error)
	go func() { ended <- f(ctx) }() // close cancels it, and waits for it
	s.atClose(func() error {
		cancel()
		return <-ended
	})
}

func (q *outboxQueue) commit(ctx context.Context, o order, committing func()) error {
	if !q.transact {
		return withOrder(ctx, q.pool, o, committing, func(tx pgx.Tx) error {
			_, err := orderKind.Enqueue(ctx, q.box.Tx(outbox.Pgx(tx)), o)
			return err
		})
	}
	return q.box.Transact(ctx, func(tx *sql.Tx) error {
		if _, err := tx.ExecContext(ctx, insertOrder, o.ID); err != nil {
			return err
		}
		if _, err := orderKind.Enqueue(ctx, q.box.Tx(tx), o); err != nil {
			return err
		}
		committing()
		return nil
	})
}

func (q *outboxQueue) unfinished(ctx context.Context) (rows int, _ error) {
	err := q.pool.QueryRow(ctx, "SELECT count(*) FROM "+outbox.DefaultTable).Scan(&rows)
	if err != nil {
		return 0, err
	}
	stats, err := q.broker.QueueStatsContext(ctx, orderKind.Queue)
	return rows + stats.Ready + stats.Unacked + stats.Delayed, err
}
