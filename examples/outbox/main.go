// Outbox demonstrates the transactional outbox pattern: a job exists if and only if its database transaction has committed. It places
// three orders, one of which the database rejects, and runs the jobs of the other two. You can kill it at any time, and the next run
// finishes the remaining work.
//
// See docs/outbox.md for when a program needs an outbox.
package main

import (
	"context"
	"database/sql"
	"errors"
	"flag"
	"fmt"
	"log"
	"log/slog"
	"os"
	"path/filepath"
	"sync"
	"time"

	_ "modernc.org/sqlite"

	"github.com/boursemq/bourse"
)

var dir = flag.String("dir", "outbox-data", "the `folder` of the database and the broker")

func main() {
	flag.Parse()
	ctx := context.Background()
	check(os.MkdirAll(*dir, 0o700))
	db, err := sql.Open("sqlite", sqliteSource(*dir))
	check(err)
	db.SetMaxOpenConns(1) // SQLite has one writer at a time
	b, err := bourse.NewBroker(ctx, bourse.Options{Dir: filepath.Join(*dir, "broker"), Logger: slog.Default()})
	check(err)
	s, err := newShop(ctx, db, b)
	check(err)
	check(s.serve(ctx, order{"ada", 30}, order{"bob", 5000}, order{"eve", 12}))

	var orders, amount, points int64
	row := db.QueryRowContext(ctx, `SELECT COUNT(*), SUM(amount), (SELECT SUM(total) FROM points) FROM orders`)
	check(row.Scan(&orders, &amount, &points))
	fmt.Printf("%d orders of %d in all, and %d points\n", orders, amount, points)
	check(errors.Join(b.Close(), db.Close()))
}

// sqliteSource returns a data source name that fsyncs each commit. Without that, a power cut could roll back an order whose job is already
// in the queue.
func sqliteSource(dir string) string {
	return filepath.Join(dir, "shop.db") + "?_pragma=journal_mode(WAL)&_pragma=synchronous(FULL)"
}

// serve places the orders while the relay and the worker run, and returns when no job is left. A real service would keep running.
func (s *shop) serve(ctx context.Context, orders ...order) error {
	ctx, stop := context.WithCancelCause(ctx)
	var running sync.WaitGroup
	defer running.Wait()
	defer stop(nil)
	running.Go(func() { s.relay.run(ctx) })
	running.Go(func() { stop(s.work(ctx)) })

	for _, o := range orders {
		if err := s.place(ctx, o); err != nil {
			slog.Warn("order rolled back, no job enqueued", "customer", o.Customer, "err", err)
		}
	}
	for {
		var rows int
		if err := s.db.QueryRowContext(ctx, `SELECT COUNT(*) FROM outbox`).Scan(&rows); err != nil {
			return errors.Join(context.Cause(ctx), err)
		}
		if q, _ := s.b.QueueStats("points"); rows+q.Ready+q.Delayed+q.Unacked == 0 {
			return nil
		}
		time.Sleep(10 * time.Millisecond)
	}
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}
