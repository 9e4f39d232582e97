// Package databases gives tests empty databases: SQLite files, and databases on real servers that it starts. It needs Linux.
//
// The flag -databases chooses among sqlite (the default), postgres, pq (PostgreSQL through lib/pq), mysql and mariadb. A test binary starts
// each server once, when a test first needs it. The server listens only on a Unix socket in a temporary directory, fsyncs every commit, and
// ends with the test process. A server that is not installed fails the test.
//
// # Files
//
//   - databases.go: what tests call
//   - products.go: how each server is installed, initialized and configured
//   - server.go: starting and stopping a server
//   - pgpool.go: a replica, and Pgpool-II in front of it
//   - switchover.go: a primary, and a replica that takes its place
//   - stall.go: a redo log that hangs
//   - descendants.go: killing a server with all its processes
package databases

import (
	"cmp"
	"context"
	"database/sql"
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	"github.com/go-sql-driver/mysql"
	_ "github.com/jackc/pgx/v5/stdlib" // the driver pgx
	_ "github.com/lib/pq"              // the driver postgres
	_ "modernc.org/sqlite"             // the driver sqlite

	"github.com/boursemq/bourse/internal/test/testenv"
	"github.com/boursemq/bourse/outbox"
)

var (
	chosen   = flag.String("databases", "sqlite", "comma-separated `names`: sqlite, postgres, pq, mysql, mariadb")
	prefixes = flag.String("servers", os.Getenv("BOURSE_TEST_SERVERS"),
		"colon-separated `prefixes` whose bin or sbin has the servers; Debian's directories and PATH come after them")
)

// Database is an empty database that belongs to one test.
type Database struct {
	Name    string // as in the flag -databases
	Dialect outbox.Dialect
	Driver  string // for sql.Open
	DSN     string // for sql.Open, also in another process; that of PostgreSQL suits pgx and lib/pq

	server   *server // nil for SQLite
	database string  // its name on the server
}

// kind is what a name in the flag -databases stands for.
type kind struct {
	dialect outbox.Dialect
	driver  string
	product *product // nil for SQLite
}

var kinds = map[string]kind{
	"sqlite":   {dialect: outbox.SQLite, driver: "sqlite"},
	"postgres": {dialect: outbox.Postgres, driver: "pgx", product: postgres},
	"pq":       {dialect: outbox.Postgres, driver: "postgres", product: postgres},
	"mysql":    {dialect: outbox.MySQL, driver: "mysql", product: mySQL},
	"mariadb":  {dialect: outbox.MySQL, driver: "mysql", product: mariaDB},
}

var (
	mu        sync.Mutex // guards below
	servers   = map[*product]*server{}
	failures  = map[*product]error{} // of the first start, which is not repeated
	databases int                    // how many were created
)

func init() {
	// The driver would print every connection that a killed server has broken. It returns those errors too.
	_ = mysql.SetLogger(&mysql.NopLogger{}) // it refuses only nil
}

// Main runs the tests, removes the servers and exits. Call it from TestMain.
func Main(m *testing.M) {
	code := m.Run()
	for _, s := range servers {
		if err := s.remove(); err != nil {
			fmt.Fprintln(os.Stderr, "databases:", err)
			code = cmp.Or(code, 1)
		}
	}
	os.Exit(code)
}

// Each runs f as a subtest with an empty database, for each name in the flag -databases.
func Each(t *testing.T, f func(t *testing.T, d *Database)) {
	t.Helper()
	for name := range strings.SplitSeq(*chosen, ",") {
		t.Run(name, func(t *testing.T) { f(t, create(t, name)) })
	}
}

func create(t testing.TB, name string) *Database {
	t.Helper()
	k, ok := kinds[name]
	if !ok {
		t.Fatalf("-databases has %q; choose among sqlite, postgres, pq, mysql and mariadb", name)
	}
	d := &Database{Name: name, Dialect: k.dialect, Driver: k.driver}
	if k.product == nil {
		d.DSN = filepath.Join(t.TempDir(), "test.db") +
			fmt.Sprintf("?_pragma=busy_timeout(%d)&_pragma=journal_mode(WAL)&_pragma=synchronous(FULL)", testenv.Limit.Milliseconds())
		return d
	}
	ctx, cancel := testenv.Context(context.Background())
	defer cancel()
	if err := d.createOn(ctx, k.product); err != nil {
		t.Fatal(err)
	}
	return d
}

func (d *Database) createOn(ctx context.Context, p *product) error {
	mu.Lock()
	defer mu.Unlock()
	if servers[p] == nil && failures[p] == nil {
		s, err := newServer(ctx, p, filepath.SplitList(*prefixes))
		failures[p] = err
		if err == nil {
			servers[p] = s
		}
	}
	if failures[p] != nil {
		return failures[p]
	}
	d.server = servers[p]
	databases++
	d.database = fmt.Sprint("test", databases)
	d.DSN = p.dsn(d.server.dir, d.database)
	return d.server.exec(ctx, "CREATE DATABASE "+d.database)
}

// Open returns a pool of connections, which is closed at the end of t.
func (d *Database) Open(t testing.TB) *sql.DB {
	t.Helper()
	db, err := sql.Open(d.Driver, d.DSN)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = db.Close() }) // connections to a killed server cannot say goodbye
	return db
}

// HasServer reports whether the database has a process of its own. SQLite has none.
func (d *Database) HasServer() bool { return d.server != nil }

// Version returns what the server's program prints for --version, or "SQLite".
func (d *Database) Version() string {
	if d.server == nil {
		return "SQLite"
	}
	return d.server.version
}

// Kill ends all processes of the server with SIGKILL, and waits until they are gone. The server is started again by Start, or at the end of
// t. All databases of a server share its fate, so a test that calls Kill must not be parallel.
func (d *Database) Kill(t testing.TB) {
	t.Helper()
	if d.server == nil {
		t.Fatal("SQLite has no server to kill")
	}
	t.Cleanup(func() { d.Start(t) })
	if err := d.server.kill(); err != nil {
		t.Fatal(err)
	}
}

// Start starts a server that was killed, and waits until it has recovered. Otherwise it does nothing.
func (d *Database) Start(t testing.TB) {
	t.Helper()
	if d.server == nil || d.server.process != nil {
		return
	}
	ctx, cancel := testenv.Context(context.Background())
	defer cancel()
	if err := d.server.start(ctx); err != nil {
		t.Fatal(err)
	}
}
