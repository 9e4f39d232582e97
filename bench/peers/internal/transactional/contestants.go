package transactional

import (
	"context"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/riverqueue/river"

	"github.com/boursemq/bourse/bench/peers/internal/results"
)

const (
	// workers is the number in River's README.
	workers = 100
	// shortPoll is River's FetchPollInterval where its cooldown is shortened. The poll finds the jobs whose notification was suppressed.
	shortPoll = 10 * time.Millisecond
)

type contestant struct {
	name, title string
	role        results.Role
	start       func(context.Context, *site) (queue, error)
}

// River fetches at most one job for each worker in a FetchCooldown, so its defaults limit 100 workers to 1,000 jobs per second. Its
// documentation names both ways out: more workers, and a shorter cooldown.
var contestants = []contestant{
	{name: "river", title: "River, defaults", role: results.Peer, start: riverSettings{workers: workers}.start},
	{name: "outbox", title: "outbox, pgx", role: results.Bourse, start: outboxSettings{}.start},
	{name: "river-workers", title: "River, 5,000 workers", role: results.Peer, start: riverSettings{workers: 5000}.start},
	{name: "outbox-sql", title: "outbox, `Transact`", role: results.Bourse, start: outboxSettings{transact: true}.start},
	{name: "river-10ms", title: "River, cooldown 10 ms", role: results.Peer,
		start: riverSettings{workers: workers, cooldown: 10 * time.Millisecond, poll: shortPoll}.start},
	{name: "outbox-apart", title: "outbox, pgx, relay in another instance", role: results.Bourse, start: outboxSettings{apart: true}.start},
	{name: "river-1ms", title: "River, cooldown 1 ms", role: results.Peer,
		start: riverSettings{workers: workers, cooldown: river.FetchCooldownMin, poll: shortPoll}.start},
}

// Names returns the names of all contestants.
func Names() (names []string) {
	for _, c := range contestants {
		names = append(names, c.name)
	}
	return names
}

// withOrder is the transaction of all contestants that use pgx directly.
func withOrder(ctx context.Context, pool *pgxpool.Pool, o order, committing func(), enqueue func(pgx.Tx) error) error {
	return pgx.BeginFunc(ctx, pool, func(tx pgx.Tx) error {
		if _, err := tx.Exec(ctx, insertOrder, o.ID); err != nil {
			return err
		}
		if err := enqueue(tx); err != nil {
			return err
		}
		committing()
		return nil
	})
}
