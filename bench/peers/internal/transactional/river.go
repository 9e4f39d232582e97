package transactional

import (
	"context"
	"log/slog"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/riverqueue/river"
	"github.com/riverqueue/river/riverdriver/riverpgxv5"
	"github.com/riverqueue/river/rivermigrate"
)

// riverSettings are those of a contestant. A zero interval selects River's default.
type riverSettings struct {
	workers        int
	cooldown, poll time.Duration
}

type riverQueue struct {
	pool   *pgxpool.Pool
	client *river.Client[pgx.Tx]
}

func (settings riverSettings) start(ctx context.Context, s *site) (queue, error) {
	pool, err := s.pool(ctx)
	if err != nil {
		return nil, err
	}
	driver, log := riverpgxv5.New(pool), slog.New(slog.DiscardHandler)
	migrator, err := rivermigrate.New(driver, &rivermigrate.Config{Logger: log})
	if err != nil {
		return nil, err
	}
	if _, err := migrator.Migrate(ctx, rivermigrate.DirectionUp, nil); err != nil {
		return nil, err
	}
	workers := river.NewWorkers()
	river.AddWorker(workers, river.WorkFunc(func(_ context.Context, job *river.Job[order]) error {
		s.load.handle(job.Args)
		return nil
	}))
	client, err := river.NewClient(driver, &river.Config{
		Queues:  map[string]river.QueueConfig{river.QueueDefault: {MaxWorkers: settings.workers}},
		Workers: workers, FetchCooldown: settings.cooldown, FetchPollInterval: settings.poll, Logger: log,
	})
	if err != nil {
		return nil, err
	}
	if err := client.Start(ctx); err != nil {
		return nil, err
	}
	s.atClose(func() error { return client.Stop(context.WithoutCancel(ctx)) })
	return &riverQueue{pool: pool, client: client}, nil
}

func (q *riverQueue) commit(ctx context.Context, o order, committing func()) error {
	return withOrder(ctx, q.pool, o, committing, func(tx pgx.Tx) error {
		_, err := q.client.InsertTx(ctx, tx, o, nil)
		return err
	})
}

func (q *riverQueue) unfinished(ctx context.Context) (n int, _ error) {
	err := q.pool.QueryRow(ctx, "SELECT count(*) FROM river_job WHERE state <> 'completed'").Scan(&n)
	return n, err
}
