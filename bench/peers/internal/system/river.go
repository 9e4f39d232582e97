package system

import (
	"context"
	"database/sql"
	"errors"
	"log/slog"
	"path/filepath"
	"time"

	"github.com/riverqueue/river"
	"github.com/riverqueue/river/riverdriver"
	"github.com/riverqueue/river/riverdriver/riverpgxv5"
	"github.com/riverqueue/river/riverdriver/riversqlite"
	"github.com/riverqueue/river/rivermigrate"
	_ "modernc.org/sqlite" // needs no cgo, like bourse

	"github.com/boursemq/bourse/bench/peers/internal/workload"
)

// River's own benchmark uses these intervals. The default of 100 ms between fetches would limit 64 workers to 640 jobs per second.
const (
	riverCooldown = 2 * time.Millisecond
	riverPoll     = 20 * time.Millisecond
)

type riverArgs struct {
	Body string `json:"body"`
}

func (riverArgs) Kind() string { return "bench" }

type riverClient[Tx any] struct {
	driver   riverdriver.Driver[Tx]
	inserter *river.Client[Tx]
	vacuum   string // the statement that restores an emptied table of jobs to its initial state
	close    func() error
}

// freshPlans is for River's batches. PostgreSQL would otherwise often keep the query plans for the empty table with which a round begins,
// and need up to ten times the CPU. Single inserts would pay for the planning with each job.
const freshPlans = "plan_cache_mode=force_custom_plan"

func startRiverPostgres(settings ...string) func(context.Context, *Running) (client, error) {
	return func(ctx context.Context, r *Running) (client, error) {
		pool, err := startPostgres(ctx, r, settings...)
		if err != nil {
			return nil, err
		}
		return newRiverClient(ctx, r, riverpgxv5.New(pool), "VACUUM FULL river_job", func() error { pool.Close(); return nil })
	}
}

func startRiverSQLite(ctx context.Context, r *Running) (client, error) {
	r.uses("modernc.org/sqlite", "modernc.org/sqlite")
	db, err := sql.Open("sqlite", filepath.Join(r.group.Dir, "river.db")+"?_pragma=journal_mode(WAL)&_pragma=synchronous(FULL)")
	if err != nil {
		return nil, err
	}
	db.SetMaxOpenConns(1) // as the driver's documentation advises, since SQLite has one writer
	return newRiverClient(ctx, r, riversqlite.New(db), "PRAGMA wal_checkpoint(RESTART)", db.Close)
}

func newRiverClient[Tx any](ctx context.Context, r *Running, d riverdriver.Driver[Tx], vacuum string, close func() error) (client, error) {
	r.uses("River", "github.com/riverqueue/river")
	c := &riverClient[Tx]{driver: d, vacuum: vacuum, close: close}
	migrator, err := rivermigrate.New(d, &rivermigrate.Config{Logger: slog.New(slog.DiscardHandler)})
	if err == nil {
		_, err = migrator.Migrate(ctx, rivermigrate.DirectionUp, nil)
	}
	if err == nil {
		c.inserter, err = river.NewClient(d, riverConfig())
	}
	if err != nil {
		return nil, errors.Join(err, close())
	}
	return c, nil
}

// riverConfig is for inserters too, whose FetchCooldown limits how often they notify the workers.
func riverConfig() *river.Config {
	return &river.Config{FetchCooldown: riverCooldown, FetchPollInterval: riverPoll, Logger: slog.New(slog.DiscardHandler)}
}

func (c *riverClient[Tx]) Declare(context.Context, int) error { return nil }

func (c *riverClient[Tx]) Publish(ctx context.Context, queue int, body []byte) error {
	_, err := c.inserter.Insert(ctx, riverArgs{string(body)}, &river.InsertOpts{Queue: queueNames[queue]})
	return err
}

func (c *riverClient[Tx]) Stream(ctx context.Context, queue int, next func([]byte) []byte) error {
	opts, batch := &river.InsertOpts{Queue: queueNames[queue]}, make([]river.InsertManyParams, 0, workload.InFlight)
	for body := next(nil); ; body = next(body) {
		if body != nil {
			batch = append(batch, river.InsertManyParams{Args: riverArgs{string(body)}, InsertOpts: opts})
		}
		if len(batch) == cap(batch) || body == nil && len(batch) > 0 {
			if _, err := c.inserter.InsertManyFast(ctx, batch); err != nil {
				return err
			}
			batch = batch[:0]
		}
		if body == nil {
			return nil
		}
	}
}

func (c *riverClient[Tx]) Consume(ctx context.Context, use workload.Consumers, handle func([]byte)) (func() error, error) {
	config, workers := riverConfig(), workload.InFlight
	if use.Style == workload.Jobs {
		workers = use.Handlers
	}
	config.Workers = river.NewWorkers()
	config.Queues = map[string]river.QueueConfig{}
	for _, name := range queueNames[:use.Queues] {
		config.Queues[name] = river.QueueConfig{MaxWorkers: workers}
	}
	river.AddWorker(config.Workers, river.WorkFunc(func(_ context.Context, job *river.Job[riverArgs]) error {
		handle([]byte(job.Args.Body))
		return nil
	}))
	worker, err := river.NewClient(c.driver, config)
	if err != nil {
		return nil, err
	}
	return func() error { return worker.Stop(context.WithoutCancel(ctx)) }, worker.Start(ctx)
}

// AcksLate says that River marks jobs as completed in the background. Its own benchmark waits for that too.
func (c *riverClient[Tx]) AcksLate() {}

// Purge also deletes completed jobs, which River keeps for a day. So no round is slowed by the rows of those before.
func (c *riverClient[Tx]) Purge(ctx context.Context, queue int) (n int, _ error) {
	db, where := c.driver.GetExecutor(), " FROM river_job WHERE queue = '"+queueNames[queue]+"'"
	if err := db.QueryRow(ctx, "SELECT count(*)"+where+" AND state <> 'completed'").Scan(&n); err != nil {
		return 0, err
	}
	if err := db.Exec(ctx, "DELETE"+where); err != nil {
		return 0, err
	}
	var more bool
	if err := db.QueryRow(ctx, "SELECT EXISTS (SELECT 1 FROM river_job)").Scan(&more); err != nil || more {
		return n, err
	}
	return n, db.Exec(ctx, c.vacuum)
}

func (c *riverClient[Tx]) Close() error { return c.close() }
