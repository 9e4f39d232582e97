package killtest

import (
	"context"
	"database/sql"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"strconv"
	"sync"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/test/inspect"
	"github.com/boursemq/bourse/outbox"
	"github.com/boursemq/bourse/remote"
)

// lease is short, so that a take-over is quick. On a busy machine it also expires under a relay that is alive, which must do no harm.
const lease = 300 * time.Millisecond

var (
	// The queues have no backoff, with which a job that was in two kills in a row would wait for half a minute, and then for minutes.
	queues = []bourse.Queue{
		{Name: "jobs", MaxRetries: bourse.NoLimit}, // without Dedup, so that only stamps and Once stop a duplicate
		{Name: "unique", MaxRetries: bourse.NoLimit, Dedup: bourse.Dedup{Window: 24 * time.Hour}},
	}

	plainKind   = bourse.Kind[job]{Name: "plain", Queue: "jobs"}
	groupedKind = bourse.Kind[job]{Name: "grouped", Queue: "jobs"}
	uniqueKind  = bourse.Kind[job]{Name: "unique", Queue: "unique", UniqueKey: func(j job) string { return strconv.Itoa(j.Key) }}

	errPlanned = errors.New("planned failure")
)

func (j job) kind() bourse.Kind[job] {
	switch {
	case j.Key != 0:
		return uniqueKind
	case j.Group != 0:
		return groupedKind.With(bourse.Message{GroupID: strconv.Itoa(j.Group)})
	}
	return plainKind.With(bourse.Message{Delay: j.Delay})
}

// application is an instance: it makes transactions, runs a relay, and handles jobs. Its goroutines end with its process.
type application struct {
	config
	events *os.File
	db     *sql.DB
	pool   *pgxpool.Pool // nil unless the database is PostgreSQL
	broker *bourse.Broker
	box    *outbox.Box

	mu       sync.Mutex // guards below
	trap     point
	disarmed chan struct{} // closed by the command Disarm
}

// runApplication obeys commands until its input ends, which it does at the latest with the test's process.
func runApplication(encoded string) error {
	ctx := context.Background()
	a := &application{events: os.Stdout}
	if err := json.Unmarshal([]byte(encoded), &a.config); err != nil {
		return err
	}
	if err := a.start(ctx); err != nil {
		return err
	}
	for in := json.NewDecoder(os.Stdin); ; {
		var c command
		if err := in.Decode(&c); err != nil {
			return err
		}
		a.obey(ctx, c)
	}
}

func (a *application) start(ctx context.Context) error {
	log := slog.New(slog.NewTextHandler(os.Stderr, nil)).With("instance", a.Instance)
	plain, err := sql.Open(a.Driver, a.DSN)
	if err != nil {
		return err
	}
	a.db = sql.OpenDB(watchingConnector{real: plain.Driver(), app: a})
	a.db.SetMaxIdleConns(16)
	if a.Dialect == outbox.Postgres {
		a.pool, err = pgxpool.New(ctx, a.DSN+" pool_max_conns=16")
		if err != nil {
			return err
		}
	}
	a.broker, err = a.openBroker(ctx, log)
	if err != nil {
		return err
	}
	if err := a.broker.Declare(ctx, queues[0], queues[1]); err != nil {
		return err
	}
	a.box, err = outbox.New(a.db, a.broker, outbox.Options{
		Dialect: a.Dialect, ShareTable: a.Setup == unconnected, Poll: 20 * time.Millisecond, Lease: lease, Logger: log,
	})
	if err != nil {
		return err
	}
	go func() { a.tell(event{Kind: wrong, Text: fmt.Sprint("Run has returned: ", a.box.Run(ctx))}) }()
	mux := bourse.Mux(plainKind.Handle(a.handle), groupedKind.Handle(a.handle), uniqueKind.Handle(a.handle))
	for _, q := range queues {
		go func() {
			err := a.broker.Work(ctx, q.Name, mux, bourse.WorkOptions{Concurrency: 3})
			a.tell(event{Kind: wrong, Text: fmt.Sprint("Work has returned: ", err)})
		}()
	}
	return nil
}

func (a *application) openBroker(ctx context.Context, log *slog.Logger) (*bourse.Broker, error) {
	opts := bourse.Options{Dir: a.Broker, Preallocate: 1 << 20, Logger: log}
	switch a.Setup {
	case server:
		return remote.Dial(ctx, "unix:"+a.Broker, remote.Options{Logger: log})
	case shared:
		return remote.Share(ctx, opts)
	}
	return bourse.NewBroker(ctx, opts)
}

func (a *application) obey(ctx context.Context, c command) {
	a.mu.Lock()
	defer a.mu.Unlock()
	switch {
	case c.Run != nil:
		go a.run(ctx, *c.Run)
	case c.Drain:
		go a.drain()
	case c.Arm != anywhere:
		a.trap = c.Arm
		a.disarmed = make(chan struct{})
	case c.Disarm && a.disarmed != nil:
		close(a.disarmed)
		a.trap = anywhere
		a.disarmed = nil
	}
}

// pass waits at p if the trap is there.
func (a *application) pass(p point) {
	a.mu.Lock()
	caught, disarmed := a.trap == p, a.disarmed
	if caught {
		a.trap = anywhere
	}
	a.mu.Unlock()
	if caught {
		a.tell(event{Kind: trapped, Text: string(p)})
		<-disarmed
	}
}

// tell writes an event with one system call. A pipe does not mix such writes if they are as short as these.
func (a *application) tell(e event) {
	e.Instance = a.Instance
	e.Text = e.Text[:min(len(e.Text), 500)]
	line, _ := json.Marshal(e)
	a.events.Write(append(line, '\n'))
}

func (a *application) drain() {
	empty := func(queue string) bool {
		s, ok := inspect.QueueStats(inspect.OrPanic, a.broker, queue)
		return ok && a.broker.Health().Ready && s.Ready+s.Unacked+s.Delayed == 0
	}
	for _, q := range queues {
		for !empty(q.Name) {
			time.Sleep(tick)
		}
	}
	a.tell(event{Kind: drained})
}

// session is an open transaction of either API. Its statements have no parameters, since the databases write those differently.
type session struct {
	exec   func(statement string) error
	query  func(statement string, result *int) error
	outbox bourse.Enqueuer
}

func (a *application) sqlSession(ctx context.Context, tx *sql.Tx) session {
	return session{
		exec: func(statement string) error {
			_, err := tx.ExecContext(ctx, statement)
			return err
		},
		query:  func(statement string, result *int) error { return tx.QueryRowContext(ctx, statement).Scan(result) },
		outbox: a.box.Tx(tx),
	}
}

func (a *application) pgxSession(ctx context.Context, tx pgx.Tx) session {
	return session{
		exec: func(statement string) error {
			_, err := tx.Exec(ctx, statement)
			return err
		},
		query:  func(statement string, result *int) error { return tx.QueryRow(ctx, statement).Scan(result) },
		outbox: a.box.Tx(outbox.Pgx(tx)),
	}
}

func (a *application) run(ctx context.Context, t transaction) {
	var err error
	switch t.Style {
	case transact:
		err = a.box.Transact(ctx, func(tx *sql.Tx) error { return a.fill(ctx, a.sqlSession(ctx, tx), t) })
	case nativePgx:
		err = pgx.BeginFunc(ctx, a.pool, func(tx pgx.Tx) error { return a.fill(ctx, a.pgxSession(ctx, tx), t) })
	case ownCommit:
		err = a.runWithOwnCommit(ctx, t)
	}
	switch {
	case err == nil:
		a.pass(afterCommit)
		a.tell(event{Kind: committed, Tx: t.ID})
	case errors.Is(err, errPlanned):
		a.tell(event{Kind: rolledBack, Tx: t.ID})
	default:
		a.tell(event{Kind: failed, Tx: t.ID, Text: err.Error()})
	}
}

func (a *application) runWithOwnCommit(ctx context.Context, t transaction) error {
	tx, err := a.db.BeginTx(ctx, nil)
	if err != nil {
		return err
	}
	defer tx.Rollback()
	if err := a.fill(ctx, a.sqlSession(ctx, tx), t); err != nil {
		return err
	}
	return tx.Commit()
}

// fill does all of a transaction but its end.
func (a *application) fill(ctx context.Context, s session, t transaction) error {
	a.tell(event{Kind: begun, Tx: t.ID})
	for _, j := range t.Jobs {
		if j.Group != 0 {
			if err := s.exec(fmt.Sprintf("UPDATE positions SET n = n + 1 WHERE grp = %d", j.Group)); err != nil {
				return err
			}
			if err := s.query(fmt.Sprintf("SELECT n FROM positions WHERE grp = %d", j.Group), &j.Position); err != nil {
				return err
			}
		}
		if j.Delay != 0 {
			j.NotBefore = time.Now().Add(j.Delay).UnixMilli()
		}
		id, err := j.kind().Enqueue(ctx, s.outbox, j)
		if err != nil {
			return err
		}
		a.tell(event{Kind: enqueued, Tx: t.ID, Job: j, MessageID: id})
		if err := s.exec(fmt.Sprintf("INSERT INTO orders (job) VALUES (%d)", j.ID)); err != nil {
			return err
		}
	}
	time.Sleep(t.Hold)
	a.pass(afterEnqueue)
	if t.Rollback {
		return errPlanned
	}
	a.tell(event{Kind: committing, Tx: t.ID})
	return nil
}

func (a *application) handle(ctx context.Context, j job, d *bourse.Delivery) error {
	a.tell(event{Kind: arrived, Job: j, MessageID: d.ID})
	if early := j.NotBefore - time.Now().UnixMilli(); early > 0 {
		a.tell(event{Kind: wrong, Text: fmt.Sprintf("job %d has arrived %d ms before the end of its delay", j.ID, early)})
	}
	if k := j.kind(); d.Kind() != k.Name || d.GroupID != k.Defaults.GroupID {
		a.tell(event{Kind: wrong, Text: fmt.Sprintf("job %+v has arrived with the kind %q and the group %q", j, d.Kind(), d.GroupID)})
	}
	applied := false
	err := a.box.Once(ctx, d, func(tx *sql.Tx) error {
		applied = true
		if _, err := tx.ExecContext(ctx, fmt.Sprintf("INSERT INTO effects (job) VALUES (%d)", j.ID)); err != nil {
			return err
		}
		a.pass(insideOnce)
		if j.FailFirst && d.Failures == 0 {
			return errPlanned
		}
		return nil
	})
	switch {
	case err != nil:
		return bourse.RetryAfter(err, min(5*time.Millisecond<<min(d.Failures, 6), 200*time.Millisecond))
	case applied:
		a.pass(beforeAck)
	default:
		a.tell(event{Kind: skipped, Job: j, Count: d.Deliveries})
	}
	return nil
}
