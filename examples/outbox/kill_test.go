package main

// Goal: wherever the process dies, each committed order has one job and its points once, and no other job exists. Method: a child process
// uses the database through a driver that counts steps: one before and one after each begin, statement, commit and rollback. The calls of
// the broker lie between them. At a given step the child kills itself, as kill -9 does. The test then opens the data that it has left.

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse/internal/test/testenv"
)

const childVariable = "OUTBOX_CHILD"

func TestMain(m *testing.M) {
	switch text := os.Getenv(childVariable); text {
	case "":
		os.Exit(m.Run())
	case "main":
		main()
	default:
		var c child
		check(json.Unmarshal([]byte(text), &c))
		c.main()
	}
}

// A child places three orders, of which one is rolled back, and does their jobs.
type child struct {
	Site     site
	KillAt   int  // the number of the step, from 1; 0: none
	Together bool // run orders, relay and worker concurrently; otherwise in sequence, with the same steps each time
}

func (c child) main() {
	ctx := context.Background()
	plain, err := c.Site.database(c.Site.Driver)
	check(err)
	sql.Register("stepping", &stepping{Driver: plain.Driver(), killAt: c.KillAt})
	db, err := c.Site.database("stepping")
	check(err)
	b, err := c.Site.broker(nil)
	check(err)
	s, err := newShop(ctx, db, b)
	check(err)
	orders := []order{{"ada", 30}, {"bob", 5000}, {"eve", 12}}
	if c.Together {
		check(s.serve(ctx, orders...))
		return
	}
	for _, o := range orders {
		_ = s.place(ctx, o)
	}
	_, err = s.relay.move(ctx)
	check(err)
	for range 2 {
		d, err := b.Get(ctx, "points")
		check(err)
		check(placed.Handle(s.credit).Handler(ctx, d))
		check(d.AckSync(ctx))
	}
	check(b.Close())
}

// run returns the names of the steps that the child came to.
func (c child) run(t *testing.T) (steps []string, killed bool) {
	t.Helper()
	ctx, cancel := testenv.Context(t.Context())
	defer cancel()
	text, err := json.Marshal(c)
	require.NoError(t, err)
	cmd := exec.CommandContext(ctx, os.Args[0])
	cmd.Env = append(os.Environ(), childVariable+"="+string(text))
	var stderr strings.Builder
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	steps = strings.Split(strings.TrimSpace(string(out)), "\n")
	killed = len(steps) == c.KillAt
	require.Equal(t, killed, err != nil, "%v\n%s", err, &stderr)
	return steps, killed
}

func TestKillAtEveryStep(t *testing.T) {
	t.Parallel()
	all, _ := child{Site: newSite(t)}.run(t)
	require.Subset(t, all, []string{"after rollback of orders", "before DELETE FROM outbox", "after commit of points"})
	for n, step := range all {
		t.Run(fmt.Sprint(n+1, " ", step), func(t *testing.T) {
			t.Parallel()
			at := newSite(t)
			steps, killed := child{Site: at, KillAt: n + 1}.run(t)
			require.True(t, killed)
			require.Equal(t, all[:n+1], steps)
			var committed int64
			for _, step := range steps {
				if step == "after commit of orders" {
					committed++
				}
			}
			at.open(t, nil).requireJobs(t, committed)
		})
	}
}

// Each child starts on the data of the previous one, so these kills also hit the recovery, and calls of the broker that are in progress.
func TestKillAgainAndAgain(t *testing.T) {
	t.Parallel()
	at := newSite(t)
	// The steps of the tables come first, and are left out. Each kill may count as a failure of a job, which survives twenty.
	first := 2*(len(outboxSchema)+len(shopSchema)) + 1
	for n := first; n < first+40; n += 2 {
		child{Site: at, KillAt: n, Together: true}.run(t)
	}
	orders, jobs := at.open(t, nil).finish(t)
	require.NotZero(t, orders)
	require.Equal(t, orders, jobs)
}

// The rows are published but not deleted. After the dedup window the queue accepts them again, and only the table done keeps the points
// right.
func TestDownTime(t *testing.T) {
	t.Parallel()
	all, _ := child{Site: newSite(t)}.run(t)
	for down, want := range map[time.Duration]int64{dedup.Window - time.Hour: 2, dedup.Window + time.Hour: 4} {
		at := newSite(t)
		_, killed := child{Site: at, KillAt: slices.Index(all, "before DELETE FROM outbox") + 1}.run(t)
		require.True(t, killed)
		orders, jobs := at.open(t, ahead(down)).finish(t)
		require.EqualValues(t, 2, orders)
		require.Equal(t, want, jobs, "after %v", down)
	}
}

// ahead is a running clock that shows a later time.
type ahead time.Duration

func (a ahead) Now() time.Time { return time.Now().Add(time.Duration(a)) }

func (ahead) AfterFunc(d time.Duration, f func()) func() bool { return time.AfterFunc(d, f).Stop }

// stepping is a driver that prints each step, and kills the process at one of them.
type stepping struct {
	driver.Driver
	killAt int

	mu    sync.Mutex // guards below
	steps int
}

func (s *stepping) step(name string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	fmt.Println(name)
	s.steps++
	if s.steps == s.killAt {
		self, err := os.FindProcess(os.Getpid())
		check(err)
		check(self.Kill())
		<-time.After(testenv.Limit)
	}
}

// around counts the step before a call, and returns a function that counts the step after it.
func (s *stepping) around(call string) (after func()) {
	s.step("before " + call)
	return func() { s.step("after " + call) }
}

func (s *stepping) Open(source string) (driver.Conn, error) {
	c, err := s.Driver.Open(source)
	return &steppingConn{Conn: c, stepping: s}, err
}

// steppingConn is a connection, and its transaction.
type steppingConn struct {
	driver.Conn
	*stepping
	tx    driver.Tx
	table string // of the last statement
}

func (c *steppingConn) ExecContext(ctx context.Context, query string, args []driver.NamedValue) (driver.Result, error) {
	words := strings.Fields(query)
	c.table = words[2]
	defer c.around(strings.Join(words[:3], " "))()
	return c.Conn.(driver.ExecerContext).ExecContext(ctx, query, args)
}

func (c *steppingConn) QueryContext(ctx context.Context, query string, args []driver.NamedValue) (driver.Rows, error) {
	defer c.around("SELECT")()
	return c.Conn.(driver.QueryerContext).QueryContext(ctx, query, args)
}

func (c *steppingConn) BeginTx(ctx context.Context, opts driver.TxOptions) (_ driver.Tx, err error) {
	defer c.around("begin")()
	c.tx, err = c.Conn.(driver.ConnBeginTx).BeginTx(ctx, opts)
	return c, err
}

func (c *steppingConn) Commit() error {
	defer c.around("commit of " + c.table)()
	return c.tx.Commit()
}

func (c *steppingConn) Rollback() error {
	defer c.around("rollback of " + c.table)()
	return c.tx.Rollback()
}
