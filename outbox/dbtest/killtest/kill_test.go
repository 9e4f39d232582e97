package killtest

import (
	"database/sql"
	"flag"
	"fmt"
	"math/rand/v2"
	"os"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/test/brokertest"
	"github.com/boursemq/bourse/internal/test/testenv"
	"github.com/boursemq/bourse/outbox"
	"github.com/boursemq/bourse/outbox/dbtest/internal/databases"
)

var (
	rounds = flag.Int("rounds", 0, "how often each fault strikes in each set-up; 0: only a few faults, in one set-up")
	hang   = flag.Duration("hang", testenv.Limit, "how long the test waits for one thing")
)

func TestMain(m *testing.M) {
	if encoded := os.Getenv(instanceVariable); encoded != "" {
		fmt.Println(runApplication(encoded)) // the test reports a line that is no event
		os.Exit(1)
	}
	databases.Main(m)
}

func TestOutboxUnderKills(t *testing.T) {
	seed := testenv.Seed()
	setups := []setup{server}
	if *rounds > 0 {
		setups = append(setups, shared, unconnected)
	}
	for i, s := range setups {
		t.Run(string(s), func(t *testing.T) {
			databases.Each(t, func(t *testing.T, d *databases.Database) {
				t.Logf("seed %d; replay in outbox/dbtest: BOURSE_TEST_SEED=%d go test ./killtest -run '^%s$' -rounds %d -databases %s "+
					"-servers '%s'", seed, seed, t.Name(), *rounds, d.Name, flag.Lookup("servers").Value)
				newRun(t, d, s, uint64(seed)*10+uint64(i)).play()
			})
		})
	}
}

// fault is something that happens to the instance at a point, or to the database while an instance is there.
type fault struct {
	action action
	at     point
}

type action string

const (
	killInstance action = "kills of an instance"
	killRelay    action = "kills of the relay"
	killDatabase action = "kills of the database" // with SQLite, of all processes that have it open
	suspendRelay action = "suspensions of the relay"
)

var (
	fewFaults = []fault{
		{killInstance, afterEnqueue}, {killInstance, beforeAck}, {killRelay, beforeDelete}, {killRelay, afterDelete},
		{suspendRelay, afterRead},
	}
	allFaults = slices.Concat(fewFaults, []fault{
		{killInstance, anywhere}, {killInstance, afterCommit}, {killInstance, insideOnce},
		{killRelay, anywhere}, {killRelay, afterRead},
		{suspendRelay, anywhere}, {suspendRelay, beforeDelete},
		{killDatabase, anywhere}, {killDatabase, afterEnqueue}, {killDatabase, beforeDelete}, {killDatabase, afterDelete},
		{killDatabase, insideOnce}, {killDatabase, beforeAck},
	})
)

// run is one test on one database.
type run struct {
	*fleet
	db     *sql.DB
	random *rand.Rand
	struck map[action]int
}

func newRun(t *testing.T, d *databases.Database, s setup, seed uint64) *run {
	db := d.Open(t)
	db.SetMaxIdleConns(0) // an idle connection would be broken after a kill, or would spare SQLite its recovery
	// Neither orders nor effects has a unique constraint, so the database hides no duplicate.
	statements := []string{
		"CREATE TABLE orders (job INTEGER)", "CREATE TABLE effects (job INTEGER)",
		"CREATE TABLE positions (grp INTEGER PRIMARY KEY, n INTEGER)",
	}
	for group := 1; group <= groups; group++ {
		statements = append(statements, fmt.Sprintf("INSERT INTO positions VALUES (%d, 0)", group))
	}
	for _, statement := range statements {
		_, err := db.Exec(statement)
		require.NoError(t, err)
	}
	b, err := bourse.NewBroker(t.Context(), bourse.Options{InMemory: true})
	require.NoError(t, err)
	defer b.Close()
	box, err := outbox.New(db, b, outbox.Options{Dialect: d.Dialect})
	require.NoError(t, err)
	require.NoError(t, box.CreateTables(t.Context()))
	return &run{fleet: newFleet(t, d, s, seed), db: db, random: rand.New(rand.NewPCG(seed, 0)), struck: map[action]int{}}
}

func (r *run) play() {
	faults, longestBurst := slices.Clone(fewFaults), 15
	if *rounds > 0 {
		faults = slices.Repeat(allFaults, *rounds)
		longestBurst = 80
	}
	r.random.Shuffle(len(faults), func(i, j int) { faults[i], faults[j] = faults[j], faults[i] })
	for _, f := range faults {
		r.burst(1 + r.random.IntN(longestBurst))
		r.strike(f)
	}
	r.cover()
	r.overtake()
	r.drain()
	r.stop()

	orders := r.rowsByJob("orders")
	r.history.judge(orders, r.rowsByJob("effects"))
	if r.server != nil {
		r.history.judgeCopies(orders, int(brokertest.Stats(r.t, r.server, queues[0].Name).Enqueued))
	}
	r.requireNoViolation()
	r.report(len(orders))
}

func (r *run) strike(f fault) {
	victim := r.instances[r.random.IntN(len(r.instances))]
	h := r.history
	switch {
	case f.at != anywhere:
		h.trapped = event{}
		r.broadcast(command{Arm: f.at})
		r.await("an instance "+string(f.at), func() bool {
			victim = r.find(h.trapped.Instance)
			return victim != nil && h.trapped.Text == string(f.at)
		}, r.trickle)
	case f.action == killRelay, f.action == suspendRelay:
		r.await("a relay", func() bool { return r.find(h.relay) != nil }, r.trickle)
		victim = r.find(h.relay)
	}
	for _, other := range r.all() {
		if other != victim {
			r.send(other, command{Disarm: true})
		}
	}
	r.struck[f.action]++
	switch {
	case f.action == suspendRelay:
		r.suspend(victim)
	case f.action == killDatabase && r.database.HasServer():
		h.outage = r.started
		r.database.Kill(r.t)
		r.send(victim, command{Disarm: true})
		r.database.Start(r.t)
	case f.action == killDatabase:
		r.kill(r.all()...)
	default:
		r.kill(victim)
	}
}

// suspend stops the relay until another instance has taken over. It then goes on with what it was doing.
func (r *run) suspend(relay *instance) {
	r.withoutWriters(func() {
		require.NoError(r.t, relay.cmd.Process.Signal(syscall.SIGSTOP))
		// Its threads go on until one of them has taken the signal, and could still get the lock.
		_, err := syscall.Wait4(relay.cmd.Process.Pid, nil, syscall.WUNTRACED, nil)
		require.NoError(r.t, err)
	})
	relay.suspended = true
	since, h := time.Now(), r.history
	deletes := h.deletes // the instance may have lost its lease before, and be finishing its batch
	r.await(fmt.Sprint("another relay than the suspended instance ", relay.id), func() bool {
		if r.setup == shared && time.Since(since) > 2*lease {
			return true // the relay may own the directory, and then nobody can publish
		}
		return h.deletes > deletes && h.relay != relay.id
	}, r.trickle)
	require.NoError(r.t, relay.cmd.Process.Signal(syscall.SIGCONT))
	relay.suspended = false
	r.send(relay, command{Disarm: true})
}

// withoutWriters calls f while no instance has SQLite's write lock. An instance that is suspended with it would stop all others.
func (r *run) withoutWriters(f func()) {
	if r.database.HasServer() {
		f()
		return
	}
	tx, err := r.db.Begin()
	require.NoError(r.t, err)
	defer tx.Rollback()
	_, err = tx.Exec("UPDATE positions SET n = n")
	require.NoError(r.t, err)
	f()
}

// claim is a case that every run must cover.
type claim struct {
	what  string
	count func() int
	cause fault // makes the case likely; without an action, transactions do
}

func (r *run) claims() []claim {
	h := r.history
	transactions := func(match func(*transactionRecord) bool) func() int {
		return func() int { return h.countTransactions(match) }
	}
	inStyle := func(s style) func() int {
		return transactions(func(tx *transactionRecord) bool { return tx.outcome == committed && tx.Style == s })
	}
	jobs := func(match func(*jobRecord) bool) func() int {
		return func() int { return h.countCommittedJobs(match) }
	}
	all := []claim{
		{what: "commits by Transact", count: inStyle(transact)},
		{what: "commits by the application", count: inStyle(ownCommit)},
		{what: "rollbacks", count: transactions(func(tx *transactionRecord) bool { return tx.outcome == rolledBack })},
		{what: "delayed jobs", count: jobs(func(j *jobRecord) bool { return j.Delay != 0 })},
		{what: "jobs behind another of their group", count: jobs(func(j *jobRecord) bool { return j.Position > 1 })},
		{what: "repeated unique jobs", count: h.repeatedKeys},
		{what: "take-overs", count: func() int { return h.takeOvers }, cause: fault{killRelay, anywhere}},
		{what: "skipped redeliveries", count: func() int { return h.redelivered }, cause: fault{killInstance, beforeAck}},
	}
	if r.setup == unconnected { // one broker stores a row once
		relayedAgain := func() int { return h.relayedAgain }
		all = append(all, claim{what: "skipped duplicates from a relay", count: relayedAgain, cause: fault{killRelay, beforeDelete}})
	}
	if r.database.Dialect == outbox.Postgres {
		all = append(all, claim{what: "commits by pgx", count: inStyle(nativePgx)})
	}
	if r.database.HasServer() {
		all = append(all, claim{what: "commits out of order", count: func() int { return h.overtaken }})
	}
	return all
}

// cover adds transactions and faults for the cases that chance has left out. It does not insist: report fails if one is still missing.
func (r *run) cover() {
	for _, c := range r.claims() {
		for attempt := 0; attempt < 10 && c.count() == 0; attempt++ {
			r.burst(10)
			if c.cause.action != "" {
				r.strike(c.cause)
				r.drain()
			}
		}
	}
}

// overtake waits for a commit out of order under the last relay. Any earlier row that a relay has passed over, its successor may have
// found. SQLite has one writer at a time, so its transactions commit in order.
func (r *run) overtake() {
	if !r.database.HasServer() {
		return
	}
	r.drain()
	before := r.history.overtaken
	r.await("a commit out of order", func() bool { return r.history.overtaken > before }, func() { r.offer(concurrency, false) })
}

// drain waits until no transaction is open, the outbox is empty, and then the brokers are.
func (r *run) drain() {
	r.await("the end of all transactions", func() bool {
		return !slices.ContainsFunc(r.all(), func(in *instance) bool { return in.open > 0 })
	}, nil)
	rows := -1
	r.await("an empty outbox", func() bool { return rows == 0 }, func() {
		require.NoError(r.t, r.db.QueryRow("SELECT count(*) FROM bourse_outbox").Scan(&rows))
	})
	for _, in := range r.all() {
		in.drained = false
		r.send(in, command{Drain: true})
	}
	r.await("empty brokers", func() bool {
		return !slices.ContainsFunc(r.all(), func(in *instance) bool { return !in.drained })
	}, nil)
}

func (r *run) rowsByJob(table string) map[int]int {
	rows, err := r.db.Query("SELECT job FROM " + table)
	require.NoError(r.t, err)
	defer rows.Close()
	counts := map[int]int{}
	for rows.Next() {
		var id int
		require.NoError(r.t, rows.Scan(&id))
		counts[id]++
	}
	require.NoError(r.t, rows.Err())
	return counts
}

// report prints what the run has covered, and fails if a claim has no case.
func (r *run) report(jobs int) {
	h := r.history
	cutOff := h.countTransactions(func(tx *transactionRecord) bool { return tx.enqueued > 0 && (tx.outcome == "" || tx.outcome == failed) })
	lines := []string{
		fmt.Sprint(h.countTransactions(func(tx *transactionRecord) bool { return tx.begun > 0 }), " transactions"),
		fmt.Sprint(cutOff, " of them cut off after an enqueue"),
		fmt.Sprint(jobs, " committed jobs"),
	}
	require.NotZero(r.t, cutOff, "no fault has hit a transaction")
	for _, a := range []action{killInstance, killRelay, killDatabase, suspendRelay} {
		lines = append(lines, fmt.Sprint(r.struck[a], " ", a))
	}
	for _, c := range r.claims() {
		lines = append(lines, fmt.Sprint(c.count(), " ", c.what))
		if c.count() == 0 {
			r.t.Errorf("the run has had no %s", c.what)
		}
	}
	r.t.Log(strings.Join(lines, ", "))
}
