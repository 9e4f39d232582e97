package killtest

import (
	"bufio"
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/outbox"
	"github.com/boursemq/bourse/outbox/dbtest/internal/databases"
	"github.com/boursemq/bourse/remote"
)

const (
	groups = 4
	// concurrency is the number of open transactions of an instance during a burst.
	concurrency = 5
	// tick is the time between two transactions while the test waits for something.
	tick = 25 * time.Millisecond
)

// fleet runs the instances. Only the goroutine of the test uses it.
type fleet struct {
	t        *testing.T
	database *databases.Database
	setup    setup
	seed     uint64
	dir      string
	log      *os.File // the standard error of all instances
	pipe     *os.File // their standard output
	events   chan event
	history  *history
	server   *bourse.Broker // nil in the other set-ups

	instances [3]*instance
	started   int // processes
	planned   int // transactions
}

// instance is a running process.
type instance struct {
	id        int
	place     int // in fleet.instances; its successor gets the same broker
	cmd       *exec.Cmd
	commands  *json.Encoder
	open      int // transactions
	suspended bool
	drained   bool // it has answered the command Drain
}

func newFleet(t *testing.T, d *databases.Database, s setup, seed uint64) *fleet {
	dir, err := os.MkdirTemp("", "killtest") // t.TempDir can be too long for a socket
	require.NoError(t, err)
	t.Cleanup(func() { os.RemoveAll(dir) })
	f := &fleet{t: t, database: d, setup: s, seed: seed, dir: dir, events: make(chan event, 1024), history: newHistory()}
	f.log, err = os.OpenFile(filepath.Join(dir, "log"), os.O_CREATE|os.O_WRONLY|os.O_APPEND, 0o600)
	require.NoError(t, err)
	if s == server {
		f.serveBroker()
	}
	reader, writer, err := os.Pipe()
	require.NoError(t, err)
	f.pipe = writer
	go f.read(reader) // ends when the pipe has no writer left; stop waits for it
	t.Cleanup(func() {
		f.stop()
		f.log.Close()
		if t.Failed() {
			log, _ := os.ReadFile(f.log.Name())
			t.Logf("the end of the instances' log:\n%s", log[max(0, len(log)-3000):])
		}
	})
	for place := range f.instances {
		f.start(place)
	}
	return f
}

func (f *fleet) serveBroker() {
	b, err := bourse.NewBroker(f.t.Context(), bourse.Options{InMemory: true})
	require.NoError(f.t, err)
	f.t.Cleanup(func() { b.Close() })
	f.server = b
	s, err := remote.NewServer(b, remote.ServerOptions{Lease: time.Second})
	require.NoError(f.t, err)
	l, err := net.Listen("unix", f.broker(0))
	require.NoError(f.t, err)
	go s.Serve(l) // ends with b
}

// broker returns the path of the broker for a place.
func (f *fleet) broker(place int) string {
	if f.setup != unconnected {
		place = 0
	}
	return filepath.Join(f.dir, fmt.Sprint("broker", place))
}

func (f *fleet) read(pipe *os.File) {
	defer pipe.Close()
	defer close(f.events)
	for lines := bufio.NewScanner(pipe); lines.Scan(); {
		var e event
		if err := json.Unmarshal(lines.Bytes(), &e); err != nil {
			e = event{Kind: wrong, Text: "an instance has printed " + lines.Text()}
		}
		f.events <- e
	}
}

func (f *fleet) start(place int) {
	f.started++
	d := f.database
	encoded, err := json.Marshal(config{
		Instance: f.started, Dialect: d.Dialect, Driver: d.Driver, DSN: d.DSN, Setup: f.setup, Broker: f.broker(place),
	})
	require.NoError(f.t, err)
	cmd := exec.Command(os.Args[0])
	cmd.Env = append(os.Environ(), instanceVariable+"="+string(encoded))
	cmd.Stdout = f.pipe
	cmd.Stderr = f.log
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL} // a suspended instance would not see the end of its input
	in, err := cmd.StdinPipe()
	require.NoError(f.t, err)
	require.NoError(f.t, cmd.Start())
	f.instances[place] = &instance{id: f.started, place: place, cmd: cmd, commands: json.NewEncoder(in)}
	f.history.brokerOf[f.started] = f.broker(place)
}

// kill kills instances at the same time, and starts their successors.
func (f *fleet) kill(victims ...*instance) {
	f.end(victims)
	for _, in := range victims {
		f.start(in.place)
	}
}

func (f *fleet) end(victims []*instance) {
	for _, in := range victims {
		in.cmd.Process.Kill()
	}
	for _, in := range victims {
		in.cmd.Wait()
		f.instances[in.place] = nil
		if status := in.cmd.ProcessState.Sys().(syscall.WaitStatus); status.Signal() != syscall.SIGKILL {
			f.t.Errorf("instance %d has ended by itself: %v", in.id, in.cmd.ProcessState)
		}
	}
}

// all returns the running instances.
func (f *fleet) all() []*instance {
	return slices.DeleteFunc(slices.Clone(f.instances[:]), func(in *instance) bool { return in == nil })
}

// find returns the instance with an id, or nil if it has been killed.
func (f *fleet) find(id int) *instance {
	for _, in := range f.all() {
		if in.id == id {
			return in
		}
	}
	return nil
}

// stop ends all instances, and takes their last events.
func (f *fleet) stop() {
	f.end(f.all())
	f.pipe.Close()
	for e := range f.events {
		f.take(e)
	}
}

func (f *fleet) send(in *instance, c command) {
	require.NoError(f.t, in.commands.Encode(c), "instance %d has ended by itself", in.id)
}

func (f *fleet) broadcast(c command) {
	for _, in := range f.all() {
		f.send(in, c)
	}
}

func (f *fleet) take(e event) {
	f.history.add(e)
	in := f.find(e.Instance)
	if in == nil {
		return
	}
	switch e.Kind {
	case committed, rolledBack, failed:
		in.open--
	case drained:
		in.drained = true
	}
}

// await takes events until done returns true. It calls onTick, if that is not nil, once for each tick.
func (f *fleet) await(what string, done func() bool, onTick func()) {
	ticker := time.NewTicker(tick)
	defer ticker.Stop()
	timeout := time.After(*hang)
	for !done() {
		select {
		case e := <-f.events:
			f.take(e)
		case <-ticker.C:
			if onTick != nil {
				onTick()
			}
		case <-timeout:
			f.t.Fatalf("the run hangs: it has waited for %v for %s", *hang, what)
		}
		f.requireNoViolation()
	}
}

func (f *fleet) requireNoViolation() {
	if v := f.history.violations; len(v) > 0 {
		f.t.Fatal(strings.Join(v, "\n"))
	}
}

// burst starts n transactions as fast as the instances take them.
func (f *fleet) burst(n int) {
	last := f.planned + n
	f.await("transactions", func() bool {
		for f.planned < last {
			if !f.offer(concurrency, true) {
				return false
			}
		}
		return true
	}, nil)
}

// trickle starts a transaction, so that a relay or a trap has something to find.
func (f *fleet) trickle() {
	// A suspended instance can hold the lock of a group, and so block all transactions of that group.
	if slices.ContainsFunc(f.all(), func(in *instance) bool { return in.suspended }) {
		f.offer(2*concurrency, false)
	} else {
		f.offer(concurrency, true)
	}
}

// offer gives the next transaction to an instance that has fewer than limit open ones. It reports whether there was one.
func (f *fleet) offer(limit int, withGroups bool) bool {
	free := slices.DeleteFunc(f.all(), func(in *instance) bool { return in.suspended || in.open >= limit })
	if len(free) == 0 {
		return false
	}
	f.planned++
	random := rand.New(rand.NewPCG(f.seed, uint64(f.planned)))
	t := drawTransaction(random, f.planned, f.database.Dialect, withGroups)
	in := free[random.IntN(len(free))]
	in.open++
	f.history.plan(t)
	f.send(in, command{Run: &t})
	return true
}

func drawTransaction(random *rand.Rand, id int, dialect outbox.Dialect, withGroups bool) transaction {
	styles := []style{transact, ownCommit}
	if dialect == outbox.Postgres {
		styles = append(styles, nativePgx)
	}
	t := transaction{ID: id, Style: styles[random.IntN(len(styles))], Rollback: random.IntN(6) == 0}
	group := 1 + random.IntN(groups) // one for the whole transaction, or two of them could deadlock
	for i := range 1 + random.IntN(3) {
		j := job{ID: 10*id + i, FailFirst: random.IntN(10) == 0}
		switch draw := random.IntN(10); {
		case draw < 2:
			j.Key = 1 + id/8
		case draw < 3:
			j.Delay = time.Duration(1+random.IntN(200)) * time.Millisecond
		case draw < 7 && withGroups:
			j.Group = group
		}
		t.Jobs = append(t.Jobs, j)
	}
	if random.IntN(4) == 0 {
		longest := 150 * time.Millisecond
		if dialect == outbox.SQLite {
			longest = 2 * time.Millisecond // it has one writer, so all others would just wait
		}
		t.Hold = time.Duration(random.Int64N(int64(longest)))
	}
	return t
}
