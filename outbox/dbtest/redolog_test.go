package dbtest_test

// Goal: on InnoDB, nothing reaches the broker because of a commit that a crash can still undo. Method: the server's writes to its redo log
// hang from the commit on. The server is killed when the relay or the handler has got as far as it can.

import (
	"database/sql"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse/outbox"
)

// onInnoDB runs f with a table orders. stall makes the redo log hang until the server is killed.
func onInnoDB(t *testing.T, f func(t *testing.T, in *instance, stall func())) {
	onServers(t, func(t *testing.T, in *instance) {
		if dialectOf(in.data) != outbox.MySQL {
			t.Skip("only InnoDB shows a commit before it is durable")
		}
		stall := in.data.PrepareStall(t)
		in.exec("CREATE TABLE orders (n INTEGER)")
		f(t, in.with(in.b, outbox.Options{Lease: time.Hour}), stall)
	})
}

func order(tx *sql.Tx) error {
	_, err := tx.Exec("INSERT INTO orders VALUES (1)")
	return err
}

func (in *instance) orders() int { return len(in.column("SELECT n FROM orders")) }

// hungCommits counts the statements that commit.
func (in *instance) hungCommits() int {
	return len(in.column("SELECT id FROM information_schema.processlist WHERE info REGEXP '^(COMMIT|DELETE|INSERT INTO .*_lease)'"))
}

// commitAndHang returns when the order of commit is visible. The result waits until commit has failed.
func (in *instance) commitAndHang(commit func() error) (failed func()) {
	done := make(chan error, 1)
	go func() { done <- commit() }() // ends with the server
	in.until("the commit is visible", func() bool { return in.orders() == 1 })
	return func() { require.Error(in.t, <-done) }
}

// crash kills and restarts the server, which must then have lost the order.
func (in *instance) crash() {
	in.data.Kill(in.t)
	in.data.Start(in.t)
	require.Zero(in.t, in.orders())
}

// pauseAtFlush stops the first write that is meant to flush the redo log, until resume is called.
func (in *instance) pauseAtFlush() (paused func() bool, resume func()) {
	var reached atomic.Bool
	resumed := make(chan struct{})
	in.tap.on("ON DUPLICATE KEY", func() error {
		reached.Store(true)
		<-resumed
		return nil
	})
	resume = sync.OnceFunc(func() { close(resumed) })
	in.t.Cleanup(resume)
	return reached.Load, resume
}

func TestNoJobIsPublishedBeforeItsCommitIsDurable(t *testing.T) {
	for _, crash := range []string{"during the flush", "before the flush"} {
		t.Run(crash, func(t *testing.T) {
			onInnoDB(t, func(t *testing.T, in *instance, stall func()) {
				in.lead()
				paused, resume := in.pauseAtFlush()
				if crash == "during the flush" {
					paused = func() bool { return false }
					resume()
				}
				stall()
				failed := in.commitAndHang(func() error {
					return in.box.Transact(t.Context(), func(tx *sql.Tx) error {
						if err := order(tx); err != nil {
							return err
						}
						return in.box.Tx(tx).Publish(t.Context(), job("q", "", "invoice"))
					})
				})
				in.until("the relay has read the row", func() bool { return paused() || in.hungCommits() == 2 })
				in.crash()
				failed()
				resume()
				in.relayed(job("q", "", "later"))
				require.Equal(t, []string{"later"}, in.take("q", 1), "a job without its order")
			})
		})
	}
}

func TestNoJobIsSkippedBeforeItsRecordIsDurable(t *testing.T) {
	d := delivery("q", "job")
	once := func(in *instance) error { return in.box.Once(in.t.Context(), d, order) }
	first := func(in *instance) error {
		tx, err := in.db.Begin()
		if err != nil {
			return err
		}
		defer tx.Rollback()
		_, err = in.box.Tx(tx).First(in.t.Context(), d)
		return err
	}
	for name, duplicate := range map[string]func(*instance) error{"Once": once, "First": first} {
		t.Run(name, func(t *testing.T) {
			onInnoDB(t, func(t *testing.T, in *instance, stall func()) {
				stall()
				failed := in.commitAndHang(func() error { return once(in) })
				done := make(chan error, 1)
				go func() { done <- duplicate(in) }() // ends with the server at the latest
				in.until("the duplicate has found the record", func() bool { return len(done) > 0 || in.hungCommits() == 2 })
				in.crash()
				failed()
				require.Error(t, <-done, "the job would be acked without its effect")
				in.requireAppliesOnce(d)
				require.NoError(t, duplicate(in))
			})
		})
	}
}
