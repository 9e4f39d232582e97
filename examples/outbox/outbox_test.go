package main

// Goal: the relay loses no row and duplicates none, in the cases that need no crash. Method: a real database and a broker. The database is
// SQLite, or with -postgres that server: `make outbox-postgres` starts one.

import (
	"context"
	"crypto/rand"
	"database/sql"
	"flag"
	"os"
	"os/exec"
	"strings"
	"sync"
	"testing"
	"time"

	_ "github.com/lib/pq"
	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/test/testenv"
)

var postgres = flag.String("postgres", "", "a connection `string` of key=value pairs: the tests use this server, and leave schemas in it")

// A site says where a shop keeps its data.
type site struct{ Driver, Source, Broker string }

func newSite(t *testing.T) site {
	if *postgres == "" {
		return site{"sqlite", sqliteSource(t.TempDir()), t.TempDir()}
	}
	schema := "outbox_" + strings.ToLower(rand.Text())
	at := site{"postgres", *postgres + " search_path=" + schema, t.TempDir()}
	db, err := at.database(at.Driver)
	require.NoError(t, err)
	defer db.Close()
	_, err = db.Exec("CREATE SCHEMA " + schema)
	require.NoError(t, err)
	return at
}

func (at site) database(driver string) (*sql.DB, error) {
	db, err := sql.Open(driver, at.Source)
	if err == nil && at.Driver == "sqlite" {
		db.SetMaxOpenConns(1)
	}
	return db, err
}

// broker has small files, since the tests open hundreds.
func (at site) broker(clock bourse.Clock) (*bourse.Broker, error) {
	e, err := bourse.NewLocalEngine(at.Broker, bourse.LocalOptions{SegmentBytes: 64 << 10})
	if err != nil {
		return nil, err
	}
	return bourse.NewBroker(context.Background(), bourse.Options{Engine: e, Clock: clock})
}

func (at site) open(t *testing.T, clock bourse.Clock) *shop {
	t.Helper()
	db, err := at.database(at.Driver)
	require.NoError(t, err)
	b, err := at.broker(clock)
	require.NoError(t, err)
	t.Cleanup(func() { b.Close(); db.Close() })
	s, err := newShop(t.Context(), db, b)
	require.NoError(t, err)
	return s
}

// sums returns the rows of a query for a name and a number.
func (s *shop) sums(t *testing.T, query string) map[string]int64 {
	t.Helper()
	rows, err := s.db.Query(query)
	require.NoError(t, err)
	defer rows.Close()
	sums := map[string]int64{}
	for rows.Next() {
		var name string
		var n int64
		require.NoError(t, rows.Scan(&name, &n))
		sums[name] += n
	}
	require.NoError(t, rows.Err())
	return sums
}

// finish runs the remaining jobs, and requires that the points match the orders. It returns the number of orders, and the number of jobs
// that the queue has ever accepted.
func (s *shop) finish(t *testing.T) (orders, jobs int64) {
	t.Helper()
	ctx, cancel := testenv.Context(t.Context())
	defer cancel()
	require.NoError(t, s.serve(ctx))
	require.Equal(t, s.sums(t, `SELECT customer, amount FROM orders`), s.sums(t, `SELECT customer, total FROM points`))
	q, _ := s.b.QueueStats("points")
	require.Equal(t, q.Enqueued, q.Acked)
	return s.sums(t, `SELECT 'all', COUNT(*) FROM orders`)["all"], int64(q.Enqueued)
}

func (s *shop) requireJobs(t *testing.T, want int64) {
	t.Helper()
	orders, jobs := s.finish(t)
	require.Equal(t, want, orders, "orders")
	require.Equal(t, want, jobs, "jobs")
}

func (s *shop) move(t *testing.T) {
	t.Helper()
	_, err := s.relay.move(t.Context())
	require.NoError(t, err)
}

func TestProgram(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	for _, want := range []string{"2 orders of 42 in all, and 42 points\n", "4 orders of 84 in all, and 84 points\n"} {
		cmd := exec.Command(os.Args[0], "-dir", dir)
		cmd.Env = append(os.Environ(), childVariable+"=main")
		out, err := cmd.Output()
		require.NoError(t, err)
		require.Equal(t, want, string(out))
	}
}

func TestRollbackLeavesNoJob(t *testing.T) {
	t.Parallel()
	s := newSite(t).open(t, nil)
	require.Error(t, s.place(t.Context(), order{"bob", 5000}))
	s.requireJobs(t, 0)
}

// A counter would begin again in the empty table, and the queue would drop the second job.
func TestIDsAreNotUsedAgain(t *testing.T) {
	t.Parallel()
	s := newSite(t).open(t, nil)
	for range 2 {
		require.NoError(t, s.place(t.Context(), order{"ada", 1}))
		s.move(t)
	}
	s.requireJobs(t, 2)
}

func TestCommitsOutOfOrder(t *testing.T) {
	t.Parallel()
	s, ctx := newSite(t).open(t, nil), t.Context()
	younger := func() {
		require.NoError(t, s.place(ctx, order{"eve", 2}))
		s.move(t)
	}
	if *postgres == "" {
		younger() // SQLite has one writer, so there the row is made to look older
	}
	var id string
	require.NoError(t, transact(ctx, s.db, func(tx *sql.Tx) (err error) {
		id, err = addJob(ctx, tx, bourse.Message{RoutingKey: "points", Body: []byte("older")})
		require.NoError(t, err)
		if *postgres == "" {
			_, err = tx.Exec(`UPDATE outbox SET created = 1`)
			return err
		}
		younger()
		_, err = s.b.Find(ctx, "points", id)
		require.ErrorIs(t, err, bourse.ErrNotFound, "before the commit")
		return nil
	}))
	s.move(t)
	job, err := s.b.Find(ctx, "points", id)
	require.NoError(t, err)
	require.Equal(t, "older", string(job.Body))
}

func TestRefusedRowsStayAndHoldUpNoOther(t *testing.T) {
	t.Parallel()
	s, ctx := newSite(t).open(t, nil), t.Context()
	require.NoError(t, transact(ctx, s.db, func(tx *sql.Tx) error {
		for range batchRows {
			_, err := addJob(ctx, tx, bourse.Message{RoutingKey: "missing"})
			require.NoError(t, err)
		}
		_, err := tx.Exec(`UPDATE outbox SET created = 1`)
		return err
	}))
	require.NoError(t, s.place(ctx, order{"ada", 1}))
	for range 2 {
		_, err := s.relay.move(ctx)
		require.ErrorIs(t, err, bourse.ErrUnroutable)
		require.ErrorContains(t, err, `for "missing"`)
	}
	require.Equal(t, map[string]int64{"missing": batchRows}, s.sums(t, `SELECT route, 1 FROM outbox`))

	require.NoError(t, s.b.Declare(ctx, bourse.Queue{Name: "missing", Dedup: dedup}))
	s.requireJobs(t, 1)
	q, _ := s.b.QueueStats("missing")
	require.Equal(t, batchRows, q.Ready)
}

// The row before it is corrupt, and stays.
func TestMessageArrivesWholeInEachQueue(t *testing.T) {
	t.Parallel()
	s, ctx := newSite(t).open(t, nil), t.Context()
	require.NoError(t, s.b.Declare(ctx, bourse.Exchange{Name: "x", Kind: bourse.Fanout}, bourse.Queue{Name: "other", Dedup: dedup},
		bourse.Binding{Exchange: "x", Queue: "points"}, bourse.Binding{Exchange: "x", Queue: "other"}))
	m := bourse.Message{Exchange: "x", ID: "mine", Priority: 3, GroupID: "ada", Body: []byte("\x00\xff is no text")}
	m.Headers = map[string]any{"number": int64(1<<62 + 1), "bytes": []byte{0}, "time": time.Unix(1, 5).UTC()}
	require.NoError(t, transact(ctx, s.db, func(tx *sql.Tx) error {
		_, err := tx.Exec(`INSERT INTO outbox (id, route, message, created) VALUES ('damaged', 'x', $1, 1)`, []byte("no gob"))
		require.NoError(t, err)
		_, err = addJob(ctx, tx, m)
		return err
	}))
	_, err := s.relay.move(ctx)
	require.ErrorContains(t, err, "job damaged")
	require.Equal(t, map[string]int64{"damaged": 1}, s.sums(t, `SELECT id, refusals FROM outbox`))

	var ran []string
	for _, queue := range []string{"points", "other"} {
		d, err := s.b.Get(ctx, queue)
		require.NoError(t, err)
		require.Equal(t, m, d.Message)
		for range 2 {
			require.NoError(t, once(ctx, s.db, d, func(*sql.Tx) error { ran = append(ran, queue); return nil }))
		}
	}
	require.Equal(t, []string{"points", "other"}, ran)
}

func TestSeveralRelays(t *testing.T) {
	t.Parallel()
	s := newSite(t).open(t, nil)
	ctx, stop := context.WithCancel(t.Context())
	var running sync.WaitGroup
	defer running.Wait()
	defer stop()
	const orders = batchRows + 20
	for range orders {
		require.NoError(t, s.place(ctx, order{"ada", 1}))
	}
	for range 3 {
		running.Go(func() { newRelay(s.db, s.b).run(ctx) })
	}
	s.requireJobs(t, orders)
}
