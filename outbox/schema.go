package outbox

import (
	"context"
	"database/sql"
	"errors"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/boursemq/bourse/engine"
)

// tables holds the quoted names of the tables and their indexes.
type tables struct {
	rows, lease, once, runs           string
	byHold, byLane, onceByCreated     string
	byOwnID, runsByJob, runsByCreated string
	insert                            string // the statement that inserts a row
}

func tablesOf(d Dialect, name string) tables {
	bare := name[strings.IndexByte(name, '.')+1:]
	t := tables{
		rows: d.quote(name), lease: d.quote(name + "_lease"), once: d.quote(name + "_once"),
		byHold: d.quote(bare + "_by_hold"), byLane: d.quote(bare + "_by_lane"), onceByCreated: d.quote(bare + "_once_by_time"),
		runs: d.quote(name + "_runs"), runsByJob: d.quote(bare + "_runs_by_job"), runsByCreated: d.quote(bare + "_runs_by_time"),
		byOwnID: d.quote(bare + "_by_own_id"),
	}
	t.insert = d.bind("INSERT INTO " + t.rows +
		" (id, lane, own_id, created, size, destination, group_id, message) VALUES (?, ?, ?, ?, ?, ?, ?, ?)")
	return t
}

func checkTableName(d Dialect, name string) error {
	if valid, _ := regexp.MatchString(`^([a-z_][a-z0-9_]{0,62}\.)?[a-z_][a-z0-9_]{0,47}$`, name); !valid {
		return engine.Invalid("Options.Table", "is %.255q, want up to 48 lower-case letters, digits and underscores", name)
	}
	if d == SQLite && strings.Contains(name, ".") {
		return engine.Invalid("Options.Table", "is %q, but SQLite has no schemas", name)
	}
	return nil
}

// The statements that create the tables. The table of the lease comes last, so that its existence shows that the others are complete.
// row.go and unique.go explain the columns.
const (
	postgresSchema = `CREATE TABLE IF NOT EXISTS {rows} (
	seq         BIGINT GENERATED ALWAYS AS IDENTITY PRIMARY KEY,
	id          BYTEA NOT NULL,
	hold        BIGINT NOT NULL DEFAULT 0,
	place       BIGINT NOT NULL DEFAULT 0,
	lane        BIGINT NOT NULL,
	own_id      BIGINT,
	created     BIGINT NOT NULL,
	size        BIGINT NOT NULL,
	destination TEXT NOT NULL,
	group_id    TEXT NOT NULL,
	reason      TEXT,
	message     BYTEA NOT NULL
);
CREATE INDEX IF NOT EXISTS {byHold} ON {rows} (hold, place, seq);
CREATE INDEX IF NOT EXISTS {byLane} ON {rows} (lane, hold) WHERE hold > 0;
CREATE INDEX IF NOT EXISTS {byOwnID} ON {rows} (own_id) WHERE own_id IS NOT NULL;
CREATE TABLE IF NOT EXISTS {once} (id BYTEA PRIMARY KEY, created BIGINT NOT NULL);
CREATE INDEX IF NOT EXISTS {onceByCreated} ON {once} (created);
CREATE TABLE IF NOT EXISTS {runs} (
	id      BYTEA PRIMARY KEY,
	seq     BIGINT GENERATED ALWAYS AS IDENTITY,
	job     BYTEA NOT NULL,
	is_row  SMALLINT NOT NULL,
	body    BYTEA,
	created BIGINT NOT NULL
);
CREATE INDEX IF NOT EXISTS {runsByJob} ON {runs} (job, seq);
CREATE INDEX IF NOT EXISTS {runsByCreated} ON {runs} (created);
CREATE TABLE IF NOT EXISTS {lease} (id INTEGER PRIMARY KEY, holder TEXT NOT NULL, beat BIGINT NOT NULL, millis BIGINT NOT NULL);
`
	mysqlSchema = `CREATE TABLE IF NOT EXISTS {rows} (
	seq         BIGINT NOT NULL AUTO_INCREMENT PRIMARY KEY,
	id          BINARY(16) NOT NULL,
	hold        BIGINT NOT NULL DEFAULT 0,
	place       BIGINT NOT NULL DEFAULT 0,
	lane        BIGINT NOT NULL,
	own_id      BIGINT,
	created     BIGINT NOT NULL,
	size        BIGINT NOT NULL,
	destination VARCHAR(300) NOT NULL,
	group_id    VARCHAR(255) NOT NULL,
	reason      VARCHAR(1000),
	message     LONGBLOB NOT NULL,
	INDEX {byHold} (hold, place, seq),
	INDEX {byLane} (lane, hold),
	INDEX {byOwnID} (own_id)
) ENGINE = InnoDB CHARACTER SET utf8mb4 COLLATE utf8mb4_bin;
CREATE TABLE IF NOT EXISTS {once} (id BINARY(16) PRIMARY KEY, created BIGINT NOT NULL, INDEX {onceByCreated} (created)) ENGINE = InnoDB;
CREATE TABLE IF NOT EXISTS {runs} (
	id      BINARY(16) PRIMARY KEY,
	seq     BIGINT NOT NULL AUTO_INCREMENT,
	job     BINARY(16) NOT NULL,
	is_row  SMALLINT NOT NULL,
	body    BINARY(16),
	created BIGINT NOT NULL,
	INDEX (seq),
	INDEX {runsByJob} (job, seq),
	INDEX {runsByCreated} (created)
) ENGINE = InnoDB;
CREATE TABLE IF NOT EXISTS {lease} (
	id     INTEGER PRIMARY KEY,
	holder VARCHAR(64) NOT NULL,
	beat   BIGINT NOT NULL,
	millis BIGINT NOT NULL
) ENGINE = InnoDB;
`
	sqliteSchema = `CREATE TABLE IF NOT EXISTS {rows} (
	seq         INTEGER PRIMARY KEY,
	id          BLOB NOT NULL,
	hold        INTEGER NOT NULL DEFAULT 0,
	place       INTEGER NOT NULL DEFAULT 0,
	lane        INTEGER NOT NULL,
	own_id      INTEGER,
	created     INTEGER NOT NULL,
	size        INTEGER NOT NULL,
	destination TEXT NOT NULL,
	group_id    TEXT NOT NULL,
	reason      TEXT,
	message     BLOB NOT NULL
);
CREATE INDEX IF NOT EXISTS {byHold} ON {rows} (hold, place, seq);
CREATE INDEX IF NOT EXISTS {byLane} ON {rows} (lane, hold) WHERE hold > 0;
CREATE INDEX IF NOT EXISTS {byOwnID} ON {rows} (own_id) WHERE own_id IS NOT NULL;
CREATE TABLE IF NOT EXISTS {once} (id BLOB PRIMARY KEY, created INTEGER NOT NULL) WITHOUT ROWID;
CREATE INDEX IF NOT EXISTS {onceByCreated} ON {once} (created);
CREATE TABLE IF NOT EXISTS {runs} (
	id      BLOB NOT NULL UNIQUE,
	seq     INTEGER PRIMARY KEY,
	job     BLOB NOT NULL,
	is_row  INTEGER NOT NULL,
	body    BLOB,
	created INTEGER NOT NULL
);
CREATE INDEX IF NOT EXISTS {runsByJob} ON {runs} (job, seq);
CREATE INDEX IF NOT EXISTS {runsByCreated} ON {runs} (created);
CREATE TABLE IF NOT EXISTS {lease} (id INTEGER PRIMARY KEY, holder TEXT NOT NULL, beat INTEGER NOT NULL, millis INTEGER NOT NULL);
`
)

// Schema returns the statements that create the tables, for a migration tool. Each ends with a semicolon and a newline, and does nothing if
// its table or index exists. The MySQL driver runs them in one call only with multiStatements=true.
func (b *Box) Schema() string {
	t := &b.tables
	names := strings.NewReplacer("{rows}", t.rows, "{lease}", t.lease, "{once}", t.once,
		"{byHold}", t.byHold, "{byLane}", t.byLane, "{onceByCreated}", t.onceByCreated,
		"{byOwnID}", t.byOwnID, "{runs}", t.runs, "{runsByJob}", t.runsByJob, "{runsByCreated}", t.runsByCreated)
	return names.Replace([...]string{Postgres: postgresSchema, MySQL: mysqlSchema, SQLite: sqliteSchema}[b.opts.Dialect])
}

// CreateTables runs Schema, unless the tables exist. It then takes no lock and needs no right to create tables. Several instances may call
// it at once. The error matches ErrNoTables if a table of another kind has one of the names.
func (b *Box) CreateTables(ctx context.Context) error {
	began := b.timers.Time()
	for {
		err := b.createTables(ctx)
		if err == nil {
			return nil
		}
		if !isBusy(err) || b.since(began) > statementTimeout || !b.sleep(ctx, 10*time.Millisecond, nil) {
			return errorf("create the tables: %w", err)
		}
	}
}

func (b *Box) createTables(ctx context.Context) error {
	missing, err := b.missingTable(ctx, b.db)
	if missing == "" || err != nil {
		return err
	}
	if b.opts.Dialect != Postgres {
		return b.runSchema(ctx, b.db)
	}
	// On PostgreSQL, concurrent statements with IF NOT EXISTS can fail.
	tx, err := b.db.BeginTx(ctx, &sql.TxOptions{Isolation: sql.LevelReadCommitted})
	if err != nil {
		return err
	}
	defer func() { _ = tx.Rollback() }() // does nothing after the commit
	if _, err := tx.ExecContext(ctx, Postgres.bind("SELECT pg_advisory_xact_lock(?)"), hashOf("bourse outbox", b.opts.Table)); err != nil {
		return err
	}
	missing, err = b.missingTable(ctx, tx)
	if missing == "" || err != nil {
		return err
	}
	if err := b.runSchema(ctx, tx); err != nil {
		return err
	}
	return tx.Commit()
}

func (b *Box) runSchema(ctx context.Context, on Execer) error {
	for statement := range strings.SplitSeq(strings.TrimSuffix(b.Schema(), ";\n"), ";\n") {
		if _, err := on.ExecContext(ctx, statement); err != nil {
			return err
		}
	}
	return nil
}

// missingTable returns the name of a table that does not exist, or "". A table that lacks a column is an error that matches ErrNoTables.
func (b *Box) missingTable(ctx context.Context, on querier) (string, error) {
	for _, want := range []struct{ suffix, columns string }{
		{"", "seq id hold place lane own_id created size destination group_id reason message"},
		{"_once", "id created"},
		{"_runs", "id seq job is_row body created"},
		{"_lease", "id holder beat millis"},
	} {
		name := b.opts.Table + want.suffix
		have, err := b.columns(ctx, on, name)
		if err != nil || len(have) == 0 {
			return name, err
		}
		for column := range strings.FieldsSeq(want.columns) {
			if !slices.Contains(have, column) {
				return name, errorf("%w: the table %q has no column %q; choose another Options.Table", ErrNoTables, name, column)
			}
		}
	}
	return "", nil
}

// columns returns the sorted names of the columns of a table, or none if it does not exist.
func (b *Box) columns(ctx context.Context, on querier, table string) ([]string, error) {
	column, from := b.opts.Dialect.columnsOf(table)
	names, err := query(ctx, on, scanValue[string], b.opts.Dialect.bind("SELECT "+column+" FROM "+from))
	slices.Sort(names)
	return names, err
}

// checkDatabase returns an error for which isUnusable holds if the relay cannot work with the database as it is.
func (b *Box) checkDatabase(ctx context.Context, conn *sql.Conn) error {
	missing, err := b.missingTable(ctx, conn)
	switch {
	case err != nil:
		return err
	case missing != "" && b.opts.WaitForTables:
		return errorf("%w: there is no table %q; run the migration with Box.Schema, or call Box.CreateTables", ErrNoTables, missing)
	case missing != "":
		return errorf("%w: there is no table %q; call Box.CreateTables, or add Box.Schema to your migrations and set "+
			"Options.WaitForTables", ErrNoTables, missing)
	case b.opts.Dialect != MySQL:
		return nil
	}
	settings, err := query(ctx, conn, func(rows *sql.Rows) (s [2]string, err error) {
		err = rows.Scan(&s[0], &s[1])
		return s, err
	}, "SHOW VARIABLES WHERE Variable_name IN ('autocommit', 'transaction_isolation', 'tx_isolation')")
	for _, s := range settings {
		if s[1] == "OFF" || s[1] == "READ-UNCOMMITTED" { // the relay would commit nothing, or publish jobs that are rolled back
			return engine.Invalid("db", "its connections have %s = %s; give the outbox a sql.DB with the default setting", s[0], s[1])
		}
	}
	return err
}

func (b *Box) isUnusable(err error) bool {
	return errors.Is(err, ErrNoTables) && !b.opts.WaitForTables || errors.Is(err, engine.ErrInvalid) || isDatabaseClosed(err)
}
