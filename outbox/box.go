package outbox

import (
	"cmp"
	"context"
	"database/sql"
	"log/slog"
	"sync/atomic"
	"time"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/clock"
	"github.com/boursemq/bourse/internal/logging"
)

// Defaults of Options.
const (
	DefaultTable    = "bourse_outbox"
	DefaultPoll     = 100 * time.Millisecond
	DefaultLease    = 5 * time.Second
	DefaultRemember = 30 * 24 * time.Hour
)

// Options configures New. Only Dialect is required.
type Options struct {
	Dialect Dialect
	// Table is the name of the table of jobs, by default DefaultTable. The others have the suffixes _lease, _once and _runs. It has at most
	// 48 lower-case letters, digits and underscores. On PostgreSQL and MySQL, a schema and a dot may precede it.
	Table string
	// ShareTable lets the relay give the jobs of other brokers to its own. Set it in all instances if they have separate brokers with the
	// same queues and workers, or if a start gets a new broker, as one in memory. By default a relay holds such rows, since it cannot tell
	// a broker that is down from one that is gone. A restored or imported broker counts as its original.
	ShareTable bool
	// Poll is the longest time between two looks at the table, by default DefaultPoll. An idle relay takes up to this long to notice a job
	// of another instance. The relay looks sooner after a job of its own Box, and while rows keep coming.
	Poll time.Duration
	// Lease is how long the other instances wait for a relay that has died, by default DefaultLease and at least 10 ms. A relay that stops
	// in an orderly way hands over sooner.
	Lease time.Duration
	// Remember is how long Once remembers a job, by default DefaultRemember. Choose more than the longest time after which a job may be
	// retried or replayed. bourse.NoLimit means forever. The setting of the active relay applies.
	Remember time.Duration
	// WaitForTables makes Run wait for missing tables and log a warning, instead of returning ErrNoTables. Set it if a migration creates
	// them, which may run after the program has started.
	WaitForTables bool
	// IgnoreOldTables leaves the tables "outbox" and "done" alone. By default, if they have exactly the columns that the earlier outbox
	// example gave them, Run relays the rows of the first, and Once honours the second.
	//
	// To move from that example, replace addJob with Box.Tx, relay.run with Box.Run, and once with Box.Once. Drop "outbox" when no old
	// instance runs and it is empty. Drop "done" when no job from before the deploy can be retried or replayed. One Once in each instance
	// may then fail, and its job is retried.
	IgnoreOldTables bool
	// Logger receives events for operators. The default is the logger of the broker.
	Logger *slog.Logger
}

// Box is the outbox of one database. It is safe for concurrent use.
type Box struct {
	db     *sql.DB // this group of fields is fixed after New
	broker *bourse.Broker
	parts  backend.Parts
	opts   Options
	tables tables
	log    *slog.Logger
	timers *clock.Keeper // the system clock: the database does not stand still with a broker's test clock

	pace     pace
	counters counters
	old      oldTables
	stall    stallWatch
	running  atomic.Bool // Run has begun and not returned
	active   atomic.Bool // this instance relays

	keptOrigin   atomic.Uint64             // see keepOrigin
	pragmaFailed atomic.Pointer[time.Time] // see pragmaPause
	lockWaiters  atomic.Int32              // the statements that have waited long for SQLite's write lock

	warnedOfUploads atomic.Bool // see reportLateUploads
}

// New returns the outbox in db, whose jobs go to b. The call does not use db. From now on, package admin serves the metrics of the outbox
// with those of b, and b lists rows that are not relayed as a problem. The error is a *bourse.InvalidError.
func New(db *sql.DB, b *bourse.Broker, opts Options) (*Box, error) {
	opts.Table = cmp.Or(opts.Table, DefaultTable)
	opts.Poll = cmp.Or(opts.Poll, DefaultPoll)
	opts.Lease = cmp.Or(opts.Lease, DefaultLease)
	opts.Remember = cmp.Or(opts.Remember, DefaultRemember)
	err := opts.check()
	switch {
	case db == nil:
		err = engine.Invalid("db", "is nil")
	case b == nil:
		err = engine.Invalid("broker", "is nil")
	}
	if err != nil {
		return nil, errorf("%w", err)
	}
	parts := backend.PartsOf(b)
	box := &Box{
		db: db, broker: b, parts: parts, opts: opts, tables: tablesOf(opts.Dialect, opts.Table),
		log: logging.Detach(cmp.Or(opts.Logger, parts.Log)), timers: clock.New(nil, nil),
	}
	box.pace.signal = make(chan struct{}, 1)
	box.keepOrigin(context.Background()) // The first Identity may wait for the broker's disk, which no transaction should.
	box.addMetrics()
	box.watchForStall()
	return box, nil
}

func (o *Options) check() error {
	switch {
	case o.Dialect < Postgres || o.Dialect > SQLite:
		return engine.Invalid("Options.Dialect", "is %d, want outbox.Postgres, outbox.MySQL or outbox.SQLite", int(o.Dialect))
	case o.Poll < time.Millisecond:
		return engine.Invalid("Options.Poll", "is %v, want at least 1ms", o.Poll)
	case o.Lease < 10*time.Millisecond:
		return engine.Invalid("Options.Lease", "is %v, want at least 10ms", o.Lease)
	case o.Remember < 0 && o.Remember != bourse.NoLimit:
		return engine.Invalid("Options.Remember", "is %v, want a positive duration or bourse.NoLimit", o.Remember)
	}
	return checkTableName(o.Dialect, o.Table)
}

// nowMicros returns the time that rows record. It follows the broker's clock, like Message.DeliverAt.
func (b *Box) nowMicros() int64 { return b.parts.Clock.Shown().UnixMicro() }

// since returns the monotonic time since t, which is a result of b.timers.Time.
func (b *Box) since(t time.Time) time.Duration { return b.timers.Time().Sub(t) }
