package dbtest_test

// Goal: the semantics of package outbox hold on every database. Method: a real database and a real broker, with a driver that can fail or
// delay statements. On SQLite a test runs in virtual time and with one connection. On a server it runs in real time, and judges no time.

import (
	"context"
	"crypto/rand"
	"database/sql"
	"database/sql/driver"
	"fmt"
	"log/slog"
	"net"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/test/brokertest"
	"github.com/boursemq/bourse/internal/test/remotetest"
	"github.com/boursemq/bourse/internal/test/testenv"
	"github.com/boursemq/bourse/outbox"
	"github.com/boursemq/bourse/outbox/dbtest/internal/databases"
	"github.com/boursemq/bourse/remote"
)

func TestMain(m *testing.M) { databases.Main(m) }

// An instance is one process of an application.
type instance struct {
	t    *testing.T
	data *databases.Database
	db   *sql.DB // for the application and its Box
	b    *bourse.Broker
	box  *outbox.Box
	log  *logLines
	tap  *tap

	inBubble bool
}

// onEach runs f on each database, with an instance whose relay is not running yet.
func onEach(t *testing.T, f func(t *testing.T, in *instance)) {
	databases.Each(t, func(t *testing.T, d *databases.Database) {
		if d.HasServer() {
			f(t, newInstance(t, d))
		} else {
			runInBubble(t, d, f)
		}
	})
}

// inVirtualTime is onEach for a test that judges time.
func inVirtualTime(t *testing.T, f func(t *testing.T, in *instance)) {
	databases.Each(t, func(t *testing.T, d *databases.Database) {
		if d.HasServer() {
			t.Skip("a server has no virtual time")
		}
		runInBubble(t, d, f)
	})
}

func runInBubble(t *testing.T, d *databases.Database, f func(t *testing.T, in *instance)) {
	synctest.Test(t, func(t *testing.T) {
		in := newInstance(t, d)
		in.inBubble = true
		f(t, in)
	})
}

// onSQLiteInRealTime is onEach for a test of SQLite's own locks.
func onSQLiteInRealTime(t *testing.T, f func(t *testing.T, in *instance)) {
	databases.Each(t, func(t *testing.T, d *databases.Database) {
		if d.HasServer() {
			t.Skip("it is about SQLite")
		}
		f(t, newInstance(t, d))
	})
}

// onServers is onEach for a test that needs concurrent transactions.
func onServers(t *testing.T, f func(t *testing.T, in *instance)) {
	databases.Each(t, func(t *testing.T, d *databases.Database) {
		if !d.HasServer() {
			t.Skip("SQLite has one writer at a time")
		}
		f(t, newInstance(t, d))
	})
}

func dialectOf(d *databases.Database) outbox.Dialect {
	return map[string]outbox.Dialect{
		"sqlite": outbox.SQLite, "pgx": outbox.Postgres, "postgres": outbox.Postgres, "mysql": outbox.MySQL,
	}[d.Driver]
}

func newInstance(t *testing.T, d *databases.Database) *instance {
	in := &instance{t: t, data: d, tap: &tap{driver: d.Open(t).Driver(), dsn: d.DSN}}
	in.db = sql.OpenDB(in.tap)
	t.Cleanup(func() { _ = in.db.Close() })
	if !d.HasServer() {
		in.db.SetMaxOpenConns(1)
	}
	in = in.with(openBroker(t, bourse.Options{MaxBodyBytes: 2 << 20}, bourse.Queue{Name: "q"}), outbox.Options{})
	require.NoError(t, in.box.CreateTables(t.Context()))
	return in
}

// openBroker is brokertest.Open without its check for leaks, since pools and servers have goroutines too. In a bubble, a leak fails anyway.
func openBroker(t *testing.T, opts bourse.Options, ds ...bourse.Declaration) *bourse.Broker {
	b, err := bourse.NewBroker(t.Context(), brokertest.Defaults(opts))
	require.NoError(t, err)
	t.Cleanup(func() { _ = b.Close() })
	require.NoError(t, b.Declare(t.Context(), ds...))
	return b
}

// clientOf returns a client of package remote, connected in memory.
func clientOf(t *testing.T, b *bourse.Broker) *bourse.Broker { return clientWith(t, b, nil) }

// clientWith returns a client with a name of its own.
func clientWith(t *testing.T, b *bourse.Broker, permissions func(remote.Access) bool) *bourse.Broker {
	pipes := remotetest.NewPipes()
	serve(t, b, pipes, permissions)
	return dial(t, pipes.Dial)
}

func serve(t *testing.T, b *bourse.Broker, on net.Listener, permissions func(remote.Access) bool) {
	server, err := remote.NewServer(b, remote.ServerOptions{Secret: remotetest.Secret, Authorize: permissions})
	require.NoError(t, err)
	go func() { _ = server.Serve(on) }() // ends when b closes
}

func dial(t *testing.T, dialer func(context.Context, string, string) (net.Conn, error)) *bourse.Broker {
	client, err := remote.Dial(t.Context(), "pipes:1", remote.Options{Token: remotetest.Token(t, rand.Text()), Dialer: dialer})
	require.NoError(t, err)
	t.Cleanup(func() { _ = client.Close() })
	return client
}

// with returns another instance on the same database.
func (in *instance) with(b *bourse.Broker, opts outbox.Options) *instance {
	other := *in
	other.b = b
	other.log = new(logLines)
	opts.Dialect = dialectOf(in.data)
	opts.Logger = slog.New(slog.NewTextHandler(other.log, nil))
	var err error
	other.box, err = outbox.New(in.db, b, opts)
	require.NoError(in.t, err)
	return &other
}

// run starts the relay. stop ends it and returns its error.
func (in *instance) run() (stop func() error) {
	ctx, cancel := context.WithCancel(context.Background())
	done := make(chan error, 1)
	go func() { done <- in.box.Run(ctx) }()
	stop = sync.OnceValue(func() error {
		cancel()
		return <-done
	})
	in.t.Cleanup(func() { _ = stop() })
	return stop
}

// lead starts the relay, and waits until it is active.
func (in *instance) lead() (stop func() error) {
	stop = in.run()
	in.until("the relay is active", func() bool { return in.stats().Active })
	return stop
}

// until waits for a condition. It looks less and less often, since each look may be a query.
func (in *instance) until(what string, done func() bool) {
	in.t.Helper()
	limit := testenv.Limit
	if in.inBubble {
		limit = time.Minute
	}
	for began := time.Now(); !done(); time.Sleep(time.Millisecond + time.Since(began)/10) {
		require.Less(in.t, time.Since(began), limit, "%s\n%s", what, in.log)
	}
}

// idle lets the relay work for d of virtual time, or for a tenth of that on a server.
func (in *instance) idle(d time.Duration) {
	if in.data.HasServer() {
		d /= 10
	}
	time.Sleep(d)
}

func (in *instance) declare(ds ...bourse.Declaration) {
	in.t.Helper()
	require.NoError(in.t, in.b.Declare(in.t.Context(), ds...))
}

func (in *instance) exec(statement string, args ...any) {
	in.t.Helper()
	if dialectOf(in.data) == outbox.Postgres {
		for i := range args {
			statement = strings.Replace(statement, "?", fmt.Sprint("$", i+1), 1)
		}
	}
	_, err := in.db.Exec(statement, args...)
	require.NoError(in.t, err)
}

// column returns the results of a query for one column.
func (in *instance) column(query string) (values []string) {
	in.t.Helper()
	rows, err := in.db.Query(query)
	require.NoError(in.t, err)
	defer rows.Close()
	for rows.Next() {
		var v string
		require.NoError(in.t, rows.Scan(&v))
		values = append(values, v)
	}
	require.NoError(in.t, rows.Err())
	return values
}

// job returns a message to a queue.
func job(queue, group, body string) bourse.Message {
	return bourse.Message{RoutingKey: queue, GroupID: group, Body: []byte(body)}
}

// numbered returns n jobs, and their bodies.
func numbered(n int, queue, group string) (ms []bourse.Message, bodies []string) {
	for i := range n {
		bodies = append(bodies, fmt.Sprint(group, i))
		ms = append(ms, job(queue, group, bodies[i]))
	}
	return ms, bodies
}

// commit adds the messages in one transaction.
func (in *instance) commit(ms ...bourse.Message) {
	in.t.Helper()
	require.NoError(in.t, in.box.Transact(in.t.Context(), func(tx *sql.Tx) error {
		for _, m := range ms {
			if err := in.box.Tx(tx).Publish(in.t.Context(), m); err != nil {
				return err
			}
		}
		return nil
	}))
}

func (in *instance) stats() outbox.Stats {
	in.t.Helper()
	s, err := in.box.Stats(in.t.Context())
	require.NoError(in.t, err)
	return s
}

// settled waits until the table has only that many rows, all of them held.
func (in *instance) settled(held int) {
	in.t.Helper()
	in.until(fmt.Sprint("only ", held, " held rows are left"), func() bool {
		s := in.stats()
		return s.Rows == held && s.Held == held
	})
}

// next waits for a delivery, and acks it.
func (in *instance) next(queue string) (d *bourse.Delivery) {
	in.t.Helper()
	in.until("a job is in "+queue, func() bool {
		d, _ = in.b.Get(in.t.Context(), queue)
		return d != nil
	})
	require.NoError(in.t, d.AckSync(in.t.Context()))
	return d
}

// take waits for n deliveries, and returns their bodies.
func (in *instance) take(queue string, n int) (bodies []string) {
	in.t.Helper()
	for range n {
		bodies = append(bodies, string(in.next(queue).Body))
	}
	return bodies
}

func (in *instance) enqueued(queue string) int {
	return int(brokertest.Stats(in.t, in.b, queue).Enqueued)
}

// changeStamps makes the broker take the rows for others, as it does if their relay has sent no stamps, or if it has forgotten those.
func (in *instance) changeStamps() {
	in.t.Helper()
	for _, id := range in.column("SELECT id FROM bourse_outbox") {
		in.exec("UPDATE bourse_outbox SET id = ? WHERE id = ?", []byte(id[:8]+rand.Text()[:8]), []byte(id))
	}
}

type logLines struct {
	mu   sync.Mutex
	text []byte
}

func (l *logLines) Write(p []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.text = append(l.text, p...)
	return len(p), nil
}

func (l *logLines) String() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return string(l.text)
}

func (l *logLines) count(text string) int { return strings.Count(l.String(), text) }

// A tap is a driver that shows each statement to a hook first. An error of the hook fails the statement.
type tap struct {
	driver driver.Driver
	dsn    string
	hook   atomic.Pointer[func(statement string) error]
}

// on calls f for the statements that contain text, instead of any earlier hook.
func (p *tap) on(text string, f func() error) {
	p.hook.Store(new(func(statement string) error {
		if strings.Contains(statement, text) {
			return f()
		}
		return nil
	}))
}

// counter counts the statements that contain text.
func (p *tap) counter(text string) *atomic.Int64 {
	n := new(atomic.Int64)
	p.on(text, func() error {
		n.Add(1)
		return nil
	})
	return n
}

func (p *tap) off() { p.hook.Store(nil) }

func (p *tap) show(statement string) error {
	if hook := p.hook.Load(); hook != nil {
		return (*hook)(statement)
	}
	return nil
}

func (p *tap) Driver() driver.Driver { return p.driver }

func (p *tap) Connect(context.Context) (driver.Conn, error) {
	c, err := p.driver.Open(p.dsn)
	if err != nil {
		return nil, err
	}
	return tappedConn{c.(fullConn), p}, nil
}

type fullConn interface {
	driver.Conn
	driver.ConnBeginTx
	driver.ExecerContext
	driver.QueryerContext
	driver.SessionResetter
}

type tappedConn struct {
	fullConn
	tap *tap
}

func (c tappedConn) ExecContext(ctx context.Context, statement string, args []driver.NamedValue) (driver.Result, error) {
	if err := c.tap.show(statement); err != nil {
		return nil, err
	}
	return c.fullConn.ExecContext(ctx, statement, args)
}

func (c tappedConn) QueryContext(ctx context.Context, statement string, args []driver.NamedValue) (driver.Rows, error) {
	if err := c.tap.show(statement); err != nil {
		return nil, err
	}
	return c.fullConn.QueryContext(ctx, statement, args)
}

// Parts of the relay's statements.
const (
	readsNew  = "WHERE o.hold <= 0"
	readsHeld = " o.hold = "
	deletes   = "DELETE "
	anything  = ""
)
