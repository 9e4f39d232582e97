// Outbox enqueues jobs in the transactions of a shop's database: a job exists if and only if its order does. It places three orders, one
// of which the database rejects, and runs the jobs of the other two. You can kill it at any time, and the next run finishes the work.
//
// See docs/topics/outbox.md for when a program needs an outbox.
package main

import (
	"context"
	"crypto/rand"
	"database/sql"
	"errors"
	"flag"
	"fmt"
	"io"
	"log"
	"log/slog"
	"os"
	"path/filepath"
	"sync"
	"time"

	_ "modernc.org/sqlite"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/outbox"
)

const schema = `
	CREATE TABLE IF NOT EXISTS orders (id TEXT PRIMARY KEY, customer TEXT NOT NULL, amount BIGINT NOT NULL CHECK (amount <= 1000));
	CREATE TABLE IF NOT EXISTS points (customer TEXT PRIMARY KEY, total BIGINT NOT NULL);`

type order struct {
	Customer string
	Amount   int64
}

var placed = bourse.Kind[order]{Name: "placed", Queue: "points"}

type shop struct{ box *outbox.Box }

// place stores an order and its job, or neither.
func (s shop) place(ctx context.Context, o order) error {
	return s.box.Transact(ctx, func(tx *sql.Tx) error {
		if _, err := placed.Enqueue(ctx, s.box.Tx(tx), o); err != nil {
			return err
		}
		_, err := tx.ExecContext(ctx, `INSERT INTO orders (id, customer, amount) VALUES (?, ?, ?)`, rand.Text(), o.Customer, o.Amount)
		return err
	})
}

// credit handles the job of an order. Adding points is not idempotent, so it uses Once.
func (s shop) credit(ctx context.Context, o order, d *bourse.Delivery) error {
	return s.box.Once(ctx, d, func(tx *sql.Tx) error {
		_, err := tx.ExecContext(ctx, `INSERT INTO points (customer, total) VALUES (?, ?)
			ON CONFLICT (customer) DO UPDATE SET total = total + excluded.total`, o.Customer, o.Amount)
		return err
	})
}

func main() {
	dir := flag.String("dir", "outbox-data", "the `folder` of the database and the broker")
	flag.Parse()
	run(context.Background(), *dir, os.Stdout)
}

func run(ctx context.Context, dir string, out io.Writer) {
	check(os.MkdirAll(dir, 0o700))
	// Without an fsync for each commit, a power cut could roll back an order whose job is already in the queue.
	db, err := sql.Open("sqlite", filepath.Join(dir, "shop.db")+"?_pragma=journal_mode(WAL)&_pragma=synchronous(FULL)")
	check(err)
	db.SetMaxOpenConns(1) // SQLite has one writer at a time
	_, err = db.ExecContext(ctx, schema)
	check(err)
	b, err := bourse.NewBroker(ctx, bourse.Options{Dir: filepath.Join(dir, "broker")})
	check(err)
	_, err = b.Reconcile(ctx, bourse.ReconcileOptions{}, bourse.JobQueue("points"))
	check(err)
	box, err := outbox.New(db, b, outbox.Options{Dialect: outbox.SQLite})
	check(err)
	check(box.CreateTables(ctx))
	s := shop{box}

	serving, stop := context.WithCancel(ctx)
	var running sync.WaitGroup
	running.Go(func() { check(box.Run(serving)) })
	running.Go(func() { check(b.Work(serving, "points", bourse.Mux(placed.Handle(s.credit)), bourse.WorkOptions{})) })
	for _, o := range []order{{"ada", 30}, {"bob", 5000}, {"eve", 12}} {
		if err := s.place(ctx, o); err != nil {
			slog.Warn("order rolled back, no job enqueued", "customer", o.Customer, "err", err)
		}
	}
	check(box.Flush(ctx))
	for !idle(ctx, b) { // a real service would keep running
		time.Sleep(10 * time.Millisecond)
	}
	stop()
	running.Wait()

	var orders, amount, points int64
	row := db.QueryRowContext(ctx, `SELECT COUNT(*), SUM(amount), (SELECT SUM(total) FROM points) FROM orders`)
	check(row.Scan(&orders, &amount, &points))
	fmt.Fprintf(out, "%d orders of %d in all, and %d points\n", orders, amount, points)
	check(errors.Join(b.Close(), db.Close()))
}

// idle reports whether no job is left in the queue.
func idle(ctx context.Context, b *bourse.Broker) bool {
	q, err := b.QueueStatsContext(ctx, "points")
	check(err)
	return q.Ready+q.Delayed+q.Unacked == 0
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}
