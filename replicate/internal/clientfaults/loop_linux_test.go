package clientfaults

import (
	"cmp"
	"context"
	"flag"
	"fmt"
	"maps"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/patience"
	"github.com/boursemq/bourse/internal/remotetest"
	"github.com/boursemq/bourse/remote"
	"github.com/boursemq/bourse/replicate"
)

// Goal: whatever happens to clients, servers and the connections between them, no confirmed message is lost, no publish is stored twice or
// out of order, no call fails, and a handler whose job has gone to another process is cancelled and its ack refused. Method: three
// processes publish and work all the time, through one server, a shared directory or three nodes. One fault follows the other, while each
// client runs a long job. In the end the journals of the processes are compared with what the queues hold.

var (
	faultCount    = flag.Int("faults", 0, "faults over the three set-ups; -1: each kind once in each; 0: skip the test")
	faultSeed     = flag.Uint64("faults.seed", 0, "seed of the faults; 0: from the clock")
	faultKind     = flag.String("faults.kind", "", "only the kinds of fault whose name contains this")
	faultPatience = flag.Duration("faults.patience", patience.Limit, "timeout of each wait")
)

// lease is that of the servers on TCP. A shared directory has the default.
const lease = 2 * time.Second

func TestClientFaults(t *testing.T) {
	if *faultCount == 0 {
		t.Skip("make clients runs it")
	}
	seed := cmp.Or(*faultSeed, uint64(time.Now().UnixNano()))
	t.Logf("-faults.seed=%d", seed)
	var all sync.WaitGroup // they mostly wait, so they run at once whatever -parallel is
	for _, setUp := range everywhere {
		all.Go(func() { t.Run(setUp, func(t *testing.T) { newLoop(t, setUp, seed).run() }) })
	}
	all.Wait()
}

// loop is one set-up. Its methods are called by the goroutine of the test, except record and say.
type loop struct {
	t                *testing.T
	setUp            string
	seed             uint64
	transcript       *os.File
	clients, servers []*member
	address          string // for a client without a proxy

	rnd             *rand.Rand
	processes       int
	round, released int
	held            []*run // the long jobs of the round, as they ran when its fault began
	figures         figures

	mu sync.Mutex
	history
}

func newLoop(t *testing.T, setUp string, seed uint64) *loop {
	l := &loop{t: t, setUp: setUp, seed: seed, history: history{published: map[key]string{}, runs: map[key][]*run{}}}
	var err error
	l.transcript, err = os.OpenFile(filepath.Join(t.ArtifactDir(), "transcript"), os.O_CREATE|os.O_WRONLY|os.O_APPEND, 0o600)
	l.must(err)
	dir, members := t.TempDir(), map[uint64]string{}
	var addresses []string
	for id := range map[string]uint64{"server": 1, "cluster": 3}[setUp] {
		s := &member{name: fmt.Sprint("server ", id+1), args: childArgs{Dir: dir}}
		if setUp == "cluster" {
			s.network = newNetwork(t)
			proxy, listen := reserve(t)
			s.network.forward(proxy, listen)
			members[id+1] = proxy.Addr().String()
			s.args = childArgs{Node: &replicate.Config{
				NodeID: id + 1, RaftAddress: members[id+1], Listen: listen, Members: members, Dir: filepath.Join(dir, fmt.Sprint(id+1)),
				Secret: remotetest.Secret, Groups: 4, SnapshotBytes: 1 << 20,
			}}
		}
		_, s.args.Listen = reserve(t)
		l.servers, addresses = append(l.servers, s), append(addresses, s.args.Listen)
	}
	l.address = cmp.Or(strings.Join(addresses, ","), "unix:"+dir)
	for i := range 3 {
		m := &member{name: fmt.Sprint("client ", i+1), args: childArgs{Dir: dir}}
		if setUp != "shared" {
			m.network, m.args = newNetwork(t), childArgs{}
		}
		for _, address := range addresses {
			proxy, _ := reserve(t)
			m.network.forward(proxy, address)
			m.args.Dial += proxy.Addr().String() + ","
		}
		l.clients = append(l.clients, m)
	}
	t.Cleanup(l.close)
	return l
}

func (l *loop) members() []*member { return slices.Concat(l.clients, l.servers) }

func (l *loop) must(err error) {
	if l.t.Helper(); err != nil {
		l.t.Fatal(err)
	}
}

func (l *loop) say(format string, args ...any) {
	fmt.Fprintf(l.transcript, "%s %s\n", time.Now().Format("15:04:05.000"), fmt.Sprintf(format, args...))
}

// until waits for done, which is called under mu. It ends the test as soon as something is wrong.
func (l *loop) until(what string, done func() bool) {
	l.t.Helper()
	if !l.within(*faultPatience, done) {
		l.say("not within %v: %s", *faultPatience, what)
		for _, m := range l.members() { // their stacks go to the transcript
			l.doom(m)
			_ = m.cmd.Process.Signal(syscall.SIGQUIT)
			_ = m.cmd.Process.Signal(syscall.SIGCONT)
			<-m.exited
		}
		l.t.Fatalf("not within %v: %s", *faultPatience, what)
	}
}

func (l *loop) within(limit time.Duration, done func() bool) bool {
	l.t.Helper()
	tick := time.NewTicker(10 * time.Millisecond)
	defer tick.Stop()
	for end := time.Now().Add(limit); ; <-tick.C {
		l.mu.Lock()
		ok, wrong := done(), l.wrong
		l.mu.Unlock()
		if len(wrong) > 0 {
			l.t.Fatalf("%d things are wrong:\n%s", len(wrong), strings.Join(wrong[:min(len(wrong), 10)], "\n"))
		}
		if ok || time.Now().After(end) {
			return ok
		}
	}
}

func (l *loop) close() {
	for _, m := range l.members() {
		if m.process != nil {
			l.doom(m)
			_ = m.cmd.Process.Kill()
			<-m.exited
		}
	}
	_ = l.transcript.Close()
	if !l.t.Failed() {
		return
	}
	text, _ := os.ReadFile(l.transcript.Name())
	before, _, _ := strings.Cut(string(text), "SIGQUIT")
	lines := strings.Split(before, "\n")
	l.t.Logf("the end of the transcript:\n%s", strings.Join(lines[max(len(lines)-60, 0):], "\n"))
	l.t.Logf("replay in replicate/, where -artifacts keeps the transcript with the stacks of a hang:\n"+
		"go test ./internal/clientfaults -run 'TestClientFaults/%s' -v -artifacts -faults %d -faults.kind %q -faults.seed %d",
		l.setUp, *faultCount, *faultKind, l.seed)
}

func (l *loop) run() {
	kinds := slices.DeleteFunc(slices.Clone(faults), func(f fault) bool {
		return !slices.Contains(f.setUps, l.setUp) || !strings.Contains(f.name, *faultKind)
	})
	if len(kinds) == 0 {
		l.t.Skip("it has no such fault")
	}
	count := (*faultCount + len(everywhere) - 1) / len(everywhere)
	if *faultCount < 0 {
		count = len(kinds)
	}
	for _, m := range l.members() { // the clients start before their servers
		l.start(m)
	}
	l.awaitHealth()
	// The kinds come in shuffled rounds. Each fault has its own random numbers, so that the timing of one cannot change the next.
	order := rand.New(rand.NewPCG(l.seed, 0))
	for i := range count {
		if i%len(kinds) == 0 {
			order.Shuffle(len(kinds), func(a, b int) { kinds[a], kinds[b] = kinds[b], kinds[a] })
		}
		l.rnd = rand.New(rand.NewPCG(l.seed, uint64(i+1)))
		for end := time.Now().Add(*faultPatience); !l.inflict(kinds[i%len(kinds)]); l.figures.repeated++ {
			if time.Now().After(end) {
				l.t.Fatalf("%q has ended other sessions for %v", kinds[i%len(kinds)].name, *faultPatience)
			}
		}
		l.figures.faults++
	}
	l.finish()
	l.t.Log(l.figures)
}

// inflict returns false if the long jobs have met another fate than they should, but overload explains that. The fault is then repeated,
// so a bug cannot hide behind that excuse for good.
func (l *loop) inflict(f fault) (judged bool) {
	l.hold()
	m := f.victim(l)
	victim := m.process
	l.say("fault %d: %s, %s", l.figures.faults+1, f.name, m.name)
	for _, c := range l.clients {
		l.tell(c, "burst")
	}
	l.last(20 * time.Millisecond)
	its, others := f.run(l, m)
	l.awaitHealth()
	l.release(len(l.held))

	judged = true
	for _, r := range l.held {
		want := others
		if r.process == victim {
			want = its
		}
		complaint, excuse := l.judge(r, want)
		if complaint == "" {
			continue
		}
		// The log record with the excuse may still be on its way.
		if l.say("%s", complaint); !l.within(5*lease, excuse) {
			l.t.Fatalf("after %q of %s: %s", f.name, m.name, complaint)
		}
		judged = false
	}
	return judged
}

// judge compares what has happened to a long job with its fate.
func (l *loop) judge(r *run, want fate) (complaint string, excuse func() bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	next := l.after(r)
	excuse = func() bool { return l.overloaded || l.moved }
	switch {
	case want == survives && (next != nil || r.cancelled != ""):
		return fmt.Sprintf("the handler of %v has lost its job: %s", r.key, r.cancelled), excuse
	case want == survives:
		l.figures.survived++
	case want == anyFate, want == noFailure && next == nil:
	case next == nil:
		return fmt.Sprintf("%v has not come back", r.key), func() bool { return false }
	case want == noFailure && next.failures == r.failures:
		l.figures.noFailure++
	case want == oneFailure && next.failures == r.failures+1:
		l.figures.oneFailure++
	case next.failures == r.failures:
		return fmt.Sprintf("%v has come back without a failure", r.key), func() bool { return l.moved }
	default:
		return fmt.Sprintf("%v has come back with %d more failures", r.key, next.failures-r.failures), excuse
	}
	return "", nil
}

// hold begins a round in which each client runs a long job.
func (l *loop) hold() {
	idle := func(m *member) bool { return len(l.jobsOf(m)) == 0 }
	for n, end := len(l.clients), time.Now().Add(*faultPatience); time.Now().Before(end); n = min(n+1, 2*len(l.clients)) {
		l.mu.Lock()
		l.overloaded, l.moved = false, false
		l.mu.Unlock()
		l.round++
		l.ask(l.clients[0], "hold", l.round, n)
		l.until("the long jobs run", func() bool {
			l.held = nil
			for i := range n {
				running := l.running(heldKey(l.round, i))
				if len(running) != 1 || l.after(running[0]) != nil {
					return false
				}
				l.held = append(l.held, running[0])
			}
			return true
		})
		if !slices.ContainsFunc(l.clients, idle) {
			return
		}
		l.release(n)
	}
	l.t.Fatal("a client gets no jobs")
}

// release ends the round, whose n jobs are then acked.
func (l *loop) release(n int) {
	l.released = l.round
	for _, m := range l.clients {
		l.tell(m, "release", l.round)
	}
	for i := range n {
		k := heldKey(l.round, i)
		l.until(fmt.Sprint(k, " is acked"), func() bool {
			return slices.ContainsFunc(l.runs[k], func(r *run) bool { return r.ack == accepted || r.ack == unknown })
		})
	}
}

// awaitProgress waits until each stream of each live client has completed a call that began after now.
func (l *loop) awaitProgress() {
	l.t.Helper()
	before := map[*member]map[string]int{}
	l.mu.Lock()
	for _, m := range l.clients {
		if !m.doomed {
			before[m] = maps.Clone(m.confirmed)
		}
	}
	l.mu.Unlock()
	for m, counts := range before {
		for name, s := range streams {
			l.until(m.name+" has confirms of the stream "+name, func() bool { return m.confirmed[name] > counts[name]+s.size })
		}
	}
}

func (l *loop) awaitHealth() {
	l.t.Helper()
	for _, m := range slices.Backward(l.members()) {
		l.ask(m, "ready")
	}
	l.awaitProgress()
}

// finish drains the work queues, reads the others, and checks the history.
func (l *loop) finish() {
	for _, m := range l.clients {
		l.ask(m, "calm")
	}
	ctx, cancel := patience.Context(context.Background())
	defer cancel()
	b, err := remote.Dial(ctx, l.address, remote.Options{Token: remotetest.Token(l.t, "judge")})
	l.must(err)
	defer b.Close()
	browse := func(queue string) (keys []key) {
		for m, err := range b.Browse(ctx, queue, bourse.BrowseOptions{}) {
			l.must(err)
			k, err := keyOf(m.Body)
			l.must(err)
			keys = append(keys, k)
		}
		return keys
	}
	for _, queue := range []string{"jobs", "tasks", "held"} {
		browse(queue) // in a cluster the statistics then include all that was confirmed
		patience.Until(l.t, func() bool { s, ok := b.QueueStats(queue); return ok && s.Ready+s.Unacked+s.Delayed == 0 }, queue, "is empty")
	}
	contents := map[string][][]key{}
	for _, queue := range []string{"kept", "pairs", "copies", "results"} {
		contents[queue] = [][]key{browse(queue)}
	}
	for i := range shards {
		contents["spread"] = append(contents["spread"], browse(bourse.ShardName("spread", i)))
	}
	for _, m := range l.members() { // so that their journals are complete
		l.kill(m)
	}
	l.until("the history is checked", func() bool {
		l.checkStored(contents, &l.figures)
		l.checkRuns(&l.figures)
		return true
	})
}
