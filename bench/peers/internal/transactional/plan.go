// Package transactional compares package outbox with River. Connections to one PostgreSQL each commit a row and a job, again and again.
//
// # Files
//
//   - plan.go: the rounds
//   - load.go: the transactions of a round, and their measurement
//   - contestants.go: the systems, with their settings
//   - river.go, outbox.go: how each of the two is used
package transactional

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/boursemq/bourse/bench/peers/internal/results"
	"github.com/boursemq/bourse/bench/peers/internal/system"
)

// warmUpJobs open the connections, prepare the statements and wait for the election of a relay.
const warmUpJobs = 100

// Plan says what to measure.
type Plan struct {
	Names  []string // of the contestants
	Rounds int
	Jobs   int           // in a round at saturation
	Rate   int           // jobs per second in the paced part of a round
	Paced  time.Duration // the length of that part
	Log    io.Writer     // for the progress
}

// PacedJobs returns the number of jobs in the paced part of a round.
func (p Plan) PacedJobs() int { return int(p.Paced.Seconds() * float64(p.Rate)) }

// Run starts PostgreSQL, and lets the contestants take turns on it.
func (p Plan) Run(ctx context.Context, env system.Env) (result results.Outbox, err error) {
	server, err := system.StartPostgres(ctx, env)
	if err != nil {
		return result, err
	}
	defer func() { err = errors.Join(err, server.Close()) }()
	result.Software = fmt.Sprintf("%s; `%s`", server.Version, strings.Join(server.Settings, "`, `"))
	result.Jobs = p.Jobs
	result.Rate = p.Rate
	chosen := slices.DeleteFunc(slices.Clone(contestants), func(c contestant) bool { return !slices.Contains(p.Names, c.name) })
	for _, c := range chosen {
		result.Rows = append(result.Rows, results.OutboxRow{Title: c.title, Role: c.role})
	}
	for round := range p.Rounds {
		for turn := range chosen {
			i := (turn + round*len(chosen)/p.Rounds) % len(chosen) // each round begins with another contestant
			r, err := p.turn(ctx, server, chosen[i], round)
			if err != nil {
				return result, fmt.Errorf("%s: %w", chosen[i].name, err)
			}
			result.Rows[i].Rounds = append(result.Rows[i].Rounds, r)
			fmt.Fprintf(p.Log, "round %d, %s: %.0f jobs/s; median %.2f ms saturated, %.2f ms paced\n",
				round+1, chosen[i].name, r.Throughput, 1e3*r.Saturated.P50, 1e3*r.Paced.P50)
		}
	}
	return result, nil
}

// turn measures a contestant in an empty database.
func (p Plan) turn(ctx context.Context, server *system.Postgres, c contestant, round int) (r results.OutboxRound, err error) {
	if err := empty(ctx, server.URL); err != nil {
		return r, err
	}
	s := &site{url: server.URL, load: newLoad(warmUpJobs + p.Jobs + p.PacedJobs())}
	s.dir, err = os.MkdirTemp(server.Dir, "broker")
	if err != nil {
		return r, err
	}
	defer func() { err = errors.Join(err, s.close(), os.RemoveAll(s.dir)) }()
	q, err := c.start(ctx, s)
	if err != nil {
		return r, err
	}
	if _, _, err := s.load.run(ctx, q, make([]time.Duration, warmUpJobs)); err != nil {
		return r, err
	}
	r.Throughput, r.Saturated, err = s.load.run(ctx, q, make([]time.Duration, p.Jobs))
	if err != nil {
		return r, err
	}
	_, r.Paced, err = s.load.run(ctx, q, arrivals(p.PacedJobs(), p.Rate, round))
	return r, err
}

// empty leaves only an empty table orders. So no contestant is slowed by the dead rows or the dirty pages of another.
func empty(ctx context.Context, url string) error {
	config, err := pgxpool.ParseConfig(url)
	if err != nil {
		return err
	}
	conn, err := pgx.ConnectConfig(ctx, config.ConnConfig)
	if err != nil {
		return err
	}
	defer conn.Close(ctx)
	for _, statement := range []string{
		"DROP SCHEMA public CASCADE", "CREATE SCHEMA public", "CREATE TABLE orders (id bigint PRIMARY KEY, customer text NOT NULL)",
		"CHECKPOINT",
	} {
		if _, err := conn.Exec(ctx, statement); err != nil {
			return err
		}
	}
	return nil
}

// site is where a contestant runs.
type site struct {
	url     string
	dir     string // for a broker
	load    *load
	closers []func() error
}

// pool returns the connections of one instance of the application: those of the transactions, and as many for the job queue.
func (s *site) pool(ctx context.Context) (*pgxpool.Pool, error) {
	config, err := pgxpool.ParseConfig(s.url)
	if err != nil {
		return nil, err
	}
	config.MaxConns = 2 * connections
	pool, err := pgxpool.NewWithConfig(ctx, config)
	if err != nil {
		return nil, err
	}
	s.atClose(func() error {
		pool.Close()
		return nil
	})
	// The warm-up might not need them all, and a login costs as much as many transactions.
	for range connections + 4 {
		conn, err := pool.Acquire(ctx)
		if err != nil {
			return nil, err
		}
		defer conn.Release()
	}
	return pool, nil
}

// atClose adds a function for close, which calls the last one first.
func (s *site) atClose(f func() error) { s.closers = append(s.closers, f) }

func (s *site) close() (err error) {
	for _, f := range slices.Backward(s.closers) {
		err = errors.Join(err, f())
	}
	return err
}
