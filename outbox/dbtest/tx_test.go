package dbtest_test

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"reflect"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/test/brokertest"
	"github.com/boursemq/bourse/outbox"
	"github.com/boursemq/bourse/outbox/dbtest/internal/databases"
)

var (
	errPlanned = errors.New("planned")
	welcome    = bourse.Kind[string]{Name: "welcome", Queue: "q"}
)

func TestAJobIsEnqueuedIfAndOnlyIfItCommits(t *testing.T) {
	onEach(t, func(t *testing.T, in *instance) {
		ctx := t.Context()
		in.lead()
		enqueue := func(tx *sql.Tx, name string) string {
			id, err := welcome.Enqueue(ctx, in.box.Tx(tx), name)
			require.NoError(t, err)
			return id
		}
		require.Equal(t, errPlanned, in.box.Transact(ctx, func(tx *sql.Tx) error {
			enqueue(tx, "error")
			return errPlanned
		}))
		require.Panics(t, func() {
			_ = in.box.Transact(ctx, func(tx *sql.Tx) error { panic(enqueue(tx, "panic")) })
		})
		tx, err := in.db.Begin()
		require.NoError(t, err)
		first := enqueue(tx, "first")
		_, err = tx.Exec("SAVEPOINT s")
		require.NoError(t, err)
		enqueue(tx, "savepoint")
		_, err = tx.Exec("ROLLBACK TO SAVEPOINT s")
		require.NoError(t, err)
		enqueue(tx, "second")
		in.idle(time.Second)
		require.Zero(t, in.enqueued("q"))
		require.NoError(t, tx.Commit())

		in.settled(0)
		d := in.next("q")
		require.Equal(t, first, d.ID)
		require.Equal(t, "welcome", d.Kind())
		require.Equal(t, []string{`"second"`}, brokertest.Drain(t, in.b, "q"))
	})
}

func TestEveryFieldArrives(t *testing.T) {
	onEach(t, func(t *testing.T, in *instance) {
		in.declare(bourse.Exchange{Name: "x", Kind: bourse.Direct}, bourse.Binding{Exchange: "x", Queue: "q", Key: "more"})
		past := time.Unix(1e8, 7)
		m := bourse.Message{
			Exchange: "x", RoutingKey: "key", MoreKeys: []string{"more"}, Mandatory: true,
			ID: "ID 😀", Priority: 3, GroupID: "grüße 😀",
			TTL: time.Hour, Timeout: time.Minute, MaxRetries: 7, Retry: &bourse.Backoff{Min: time.Second, Max: time.Hour}, DeliverAt: past,
			Timestamp: past, Body: []byte("\x00\xff'?"), Properties: []byte{0, 1}, Transient: true,
			Headers: map[string]any{
				"traceparent": "00-01-02-01", "n": int64(1<<62 + 1), "f": 1.0, "raw": []byte{0}, "t": past.UTC(), "yes": true,
			},
		}
		for field, v := range reflect.ValueOf(m).Fields() {
			require.True(t, !v.IsZero() || field.Name == "Delay", "set %s, and check that the outbox keeps it", field.Name)
		}
		require.NoError(t, in.b.Publish(t.Context(), m))
		want := in.next("q").Message
		in.commit(m)
		require.NotContains(t, m.Headers, outbox.Header, "the caller's map")
		in.run()
		got := in.next("q").Message
		require.Len(t, got.Headers[outbox.Header], 32)
		delete(got.Headers, outbox.Header)
		require.Equal(t, want, got)

		in.declare(bourse.Queue{Name: "memory", Transient: true}) // with it the publish is not atomic, which would store it anyway
		in.commit(bourse.Message{RoutingKey: "q", MoreKeys: []string{"memory"}, Transient: true})
		require.False(t, in.next("q").Transient, "a crash of the broker would lose it")
	})
}

func TestADelayCountsFromTheInsert(t *testing.T) {
	onEach(t, func(t *testing.T, in *instance) {
		clock := brokertest.NewClock()
		in = in.with(openBroker(t, bourse.Options{Clock: clock}, bourse.Queue{Name: "q"}), outbox.Options{})
		due := clock.Now().Add(time.Hour)
		in.commit(bourse.Message{RoutingKey: "q", Delay: time.Hour})
		clock.Advance(40 * time.Minute)
		require.Equal(t, 40*time.Minute, in.stats().Oldest)
		in.run()
		in.settled(0)
		require.Equal(t, 1, brokertest.Stats(t, in.b, "q").Delayed)
		clock.Advance(20 * time.Minute)
		require.WithinDuration(t, due, in.next("q").DeliverAt, 0)
	})
}

// gormPool has the methods by which GORM's pool with prepared statements is recognised.
type gormPool struct{ outbox.Execer }

func (gormPool) GetDBConn() (*sql.DB, error) { return nil, nil }

func TestABadMessageFailsAtTheInsert(t *testing.T) {
	onEach(t, func(t *testing.T, in *instance) {
		ctx := t.Context()
		allHeaders := map[string]any{}
		for i := range 64 {
			allHeaders[fmt.Sprint("h", i)] = i
		}
		require.NoError(t, in.box.Transact(ctx, func(tx *sql.Tx) error {
			for text, m := range map[string]bourse.Message{
				"Message.Body":               {Body: make([]byte, 2<<20+1)},
				"Message.Delay":              {Delay: -1},
				"Message.GroupID":            {GroupID: "\x00"},
				"Message.ID":                 {ID: strings.Repeat("x", 256)},
				"not a supported type":       {Headers: map[string]any{"h": []int{1}}},
				"the outbox adds the header": {Headers: allHeaders},
			} {
				_, err := in.box.Tx(tx).Enqueue(ctx, "q", m)
				require.ErrorIs(t, err, bourse.ErrInvalid)
				require.ErrorContains(t, err, text)
			}
			_, err := in.box.Tx(tx).Enqueue(ctx, "", bourse.Message{})
			require.ErrorIs(t, err, bourse.ErrNotFound)
			require.ErrorIs(t, in.box.Tx(tx).Publish(ctx, bourse.Message{Exchange: "\xff"}), bourse.ErrInvalid)
			return nil
		}))
		for _, notTx := range []outbox.Execer{in.db, nil, (*sql.Tx)(nil), outbox.Pgx(new(pgxpool.Pool)), gormPool{in.db}} {
			_, err := welcome.Enqueue(ctx, in.box.Tx(notTx), "ann")
			require.ErrorIs(t, err, bourse.ErrInvalid)
			_, err = in.box.Tx(notTx).First(ctx, &bourse.Delivery{Message: bourse.Message{ID: "id"}})
			require.ErrorIs(t, err, bourse.ErrInvalid)
		}
		require.Zero(t, in.stats().Rows)
	})
}

func TestAnInsertIsOneStatementAndNeedsNoBroker(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, in *instance) {
		client := clientOf(t, in.b)
		require.NoError(t, in.b.Close())
		in = in.with(client, outbox.Options{})
		statements, began := in.tap.counter(anything), time.Now()
		require.NoError(t, in.box.Transact(t.Context(), func(tx *sql.Tx) error {
			_, err := in.box.Tx(tx).Enqueue(t.Context(), "q", bourse.Message{Body: make([]byte, 2<<20+1)})
			require.ErrorIs(t, err, bourse.ErrInvalid, "the limit of the last server")
			_, err = welcome.Enqueue(t.Context(), in.box.Tx(tx), "ann")
			return err
		}))
		require.EqualValues(t, 1, statements.Load())
		require.Zero(t, time.Since(began))
	})
}

func TestLargeMessagesAreReadInBoundedBatches(t *testing.T) {
	onEach(t, func(t *testing.T, in *instance) {
		var want []string
		for i, size := range []int{1, 2 << 20, 20_000, 2 << 20, 1, 100} {
			want = append(want, strings.Repeat(fmt.Sprint(i), size))
			in.commit(job("q", "g", want[i]))
		}
		batches := in.tap.counter(deletes)
		in.run()
		in.settled(0)
		require.True(t, reflect.DeepEqual(want, in.take("q", len(want))))
		require.EqualValues(t, 2, batches.Load())
	})
}

func TestPgx(t *testing.T) {
	onServers(t, func(t *testing.T, in *instance) {
		if dialectOf(in.data) != outbox.Postgres {
			t.Skip("pgx is for PostgreSQL")
		}
		ctx := t.Context()
		// The second mode is that for PgBouncer without prepared statements.
		for _, mode := range []string{"cache_statement", "simple_protocol", "exec"} {
			dsn := in.data.DSN + " default_query_exec_mode=" + mode
			pool, err := pgxpool.New(ctx, dsn)
			require.NoError(t, err)
			defer pool.Close()
			db, err := sql.Open("pgx", dsn)
			require.NoError(t, err)
			defer db.Close()
			other := *in
			other.db = db
			in := other.with(in.b, outbox.Options{})
			stop := in.lead()
			for _, outcome := range []error{errPlanned, nil} {
				require.Equal(t, outcome, pgx.BeginFunc(ctx, pool, func(tx pgx.Tx) error {
					_, err := in.box.Tx(outbox.Pgx(tx)).Enqueue(ctx, mode, job("", "g", fmt.Sprint(outcome)))
					require.NoError(t, err)
					return outcome
				}))
			}
			in.settled(1)
			in.declare(bourse.Queue{Name: mode})
			d := in.next(mode)
			require.Equal(t, "<nil>", string(d.Body))
			for _, want := range []bool{true, false} {
				require.NoError(t, pgx.BeginFunc(ctx, pool, func(tx pgx.Tx) error {
					first, err := in.box.Tx(outbox.Pgx(tx)).First(ctx, d)
					require.Equal(t, want, first)
					return err
				}))
			}
			in.settled(0)
			require.NoError(t, stop())
		}
	})
}

func TestSeveralInstancesCreateTheTables(t *testing.T) {
	databases.Each(t, func(t *testing.T, d *databases.Database) {
		ctx, b := t.Context(), openBroker(t, bourse.Options{}, bourse.Queue{Name: "q"})
		open := func(table string) *outbox.Box {
			box, err := outbox.New(d.Open(t), b, outbox.Options{Dialect: dialectOf(d), Table: table})
			require.NoError(t, err)
			return box
		}
		table := map[outbox.Dialect]string{outbox.SQLite: "order", outbox.Postgres: "public.order"}[dialectOf(d)]
		if table == "" {
			table = d.DSN[strings.LastIndex(d.DSN, "/")+1:] + ".order"
		}
		box := open(table)
		err := box.Run(ctx)
		require.ErrorIs(t, err, outbox.ErrNoTables)
		require.ErrorContains(t, err, "Box.CreateTables")
		var starting sync.WaitGroup
		for range 4 {
			box := open(table)
			starting.Go(func() { assert.NoError(t, box.CreateTables(ctx)) })
		}
		starting.Wait()
		db := d.Open(t)
		for statement := range strings.SplitSeq(strings.TrimSuffix(box.Schema(), ";\n"), ";\n") {
			_, err := db.Exec(statement)
			require.NoError(t, err)
		}

		// A start waits for no open transaction.
		require.NoError(t, box.Transact(ctx, func(tx *sql.Tx) error {
			_, err := welcome.Enqueue(ctx, box.Tx(tx), "ann")
			return errors.Join(err, open(table).CreateTables(ctx))
		}))
		running, stop := context.WithCancel(ctx)
		starting.Go(func() { assert.NoError(t, box.Run(running)) })
		require.NoError(t, brokertest.Next(t, brokertest.Consume(t, b, "q", 1)).Ack())
		stop()
		starting.Wait()
		s, err := box.Stats(ctx)
		require.NoError(t, err)
		require.Equal(t, outbox.Stats{}, s)

		_, err = db.Exec("CREATE TABLE taken (id INTEGER)")
		require.NoError(t, err)
		require.ErrorContains(t, open("taken").CreateTables(ctx), "Options.Table")
	})
}
