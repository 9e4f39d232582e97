package replicate

// The processes of the fault loop: how they start and end, their supervisor, and what they report.

import (
	"bufio"
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/boursemq/bourse/engine"
)

// faultNode is a member, or a misconfigured process that claims to be one. Only the goroutine of the test uses it, except for report.
type faultNode struct {
	args    faultArgs
	machine faultMachine
	volume  string // its file system; empty: it shares that of the test
	log     string // the file with the standard error of all its processes
	logFrom int64  // where the last process began to write there

	process *exec.Cmd
	orders  io.WriteCloser
	ended   chan struct{} // closed when the process has ended and all that it wrote was read
	down    bool          // it is not meant to run, so the supervisor leaves it alone
	mayEnd  bool          // its data is old or corrupt, so it may end its process once

	report faultReport // guarded by faultLoop.mu
}

// faultReport is the latest news from the current process of a node.
type faultReport struct {
	faultStatus
	at                    time.Time // of the status
	confirmed, done, full time.Time // its last confirm, ack and ErrDiskFull
}

type faultLoop struct {
	t          *testing.T
	nodes      []*faultNode
	strangers  []*faultNode // misconfigured processes, also those that have ended
	logs       string       // the directory of the logs
	supervised bool         // every wait calls supervise
	wrong      []string     // what has failed; it is told last, behind the logs of the nodes

	machines  faultMachine // the last one
	hosts     map[string]faultMachine
	hostsFile string

	seed  uint64
	rnd   *rand.Rand
	step  faultStep
	times map[string][]time.Duration // by kind of fault, how long nodes took to come back

	mu      sync.Mutex // guards below
	history history
	seen    map[string]int // events by kind
	left    map[int]int    // the number in the last answer of each node to an order
}

func (l *faultLoop) must(errs ...error) {
	l.t.Helper()
	if err := errors.Join(errs...); err != nil {
		l.t.Fatal(err)
	}
}

// fail ends the test.
func (l *faultLoop) fail(format string, args ...any) {
	l.wrong = append(l.wrong, fmt.Sprintf(format, args...))
	l.t.FailNow()
}

// startLoopWith starts three processes. Its goroutine must be the one that uses the result: see isolate.
func startLoopWith(t *testing.T, args faultArgs) *faultLoop { return startSeeded(t, args, faultSeed()) }

func startSeeded(t *testing.T, args faultArgs, seed uint64) *faultLoop {
	t.Logf("-faults.seed=%d", seed)
	l := &faultLoop{
		t: t, seed: seed, rnd: rand.New(rand.NewPCG(seed, 0)), logs: t.TempDir(),
		times: map[string][]time.Duration{}, seen: map[string]int{}, left: map[int]int{},
	}
	if *clusterLogs != "" {
		l.logs = filepath.Join(*clusterLogs, fmt.Sprint(seed))
		l.must(os.MkdirAll(l.logs, 0o700))
	}
	l.isolate()
	members := map[uint64]string{}
	for id := uint64(1); id <= 3; id++ {
		members[id] = faultNames(id)[0] + ":7000"
	}
	authority, secret := newCA(t), randomSecret()
	for id := uint64(1); id <= 3; id++ {
		n := &faultNode{args: args, machine: l.newMachine(), log: filepath.Join(l.logs, fmt.Sprint("node", id, ".log"))}
		c := &n.args.Config
		c.NodeID, c.RaftAddress, c.Members, c.Dir = id, members[id], members, t.TempDir()
		n.args.Host, n.args.Verbose = fmt.Sprint("host", id), *clusterLogs != ""
		if args.Probes {
			n.volume = l.newVolume()
			c.Dir = filepath.Join(n.volume, "data")
		}
		if seed%3 != 0 { // a cluster has certificates, a secret, or both
			l.certify(c, authority)
		}
		if seed%3 != 1 {
			c.Secret = secret
		}
		if c.Expect > 0 {
			c.Join, c.Advertise, c.Secret = slices.Sorted(maps.Values(members)), members[id], secret
			c.RaftAddress, c.Members, c.CAFile, c.CertFile, c.KeyFile = "", nil, "", "", ""
		}
		l.resolve(faultNames(id)[0], n.machine)
		l.nodes = append(l.nodes, n)
	}
	t.Cleanup(l.close)
	for _, n := range l.nodes {
		l.start(n)
	}
	return l
}

// close ends all processes, and tells what has failed.
func (l *faultLoop) close() {
	failed := l.t.Failed() || len(l.wrong) > 0
	for _, n := range slices.Concat(l.nodes, l.strangers) {
		if n.process == nil || n.down && !slices.Contains(l.nodes, n) {
			continue
		}
		l.kill(n)
		if failed {
			log, _ := os.ReadFile(n.log)
			log = log[max(0, len(log)-4000):]
			l.t.Logf("%s ends with:\n%s\nits last status: %+v", filepath.Base(n.log), log, l.reportOf(n).faultStatus)
		}
	}
	for _, text := range l.wrong {
		l.t.Errorf("%s (-faults.seed=%d)", text, l.seed)
	}
}

func (l *faultLoop) others(n *faultNode) []*faultNode {
	return slices.DeleteFunc(slices.Clone(l.nodes), func(other *faultNode) bool { return other == n })
}

func (l *faultLoop) start(n *faultNode) {
	l.t.Helper()
	n.args.Run++
	args, err := json.Marshal(n.args)
	l.must(err)
	program, err := os.Executable()
	l.must(err)
	c := exec.Command("nsenter", "--net=/run/netns/"+n.machine.space(), program)
	c.Env = append(os.Environ(), faultEnv+"="+string(args))
	c.SysProcAttr = &syscall.SysProcAttr{Cloneflags: syscall.CLONE_NEWUTS, Pdeathsig: syscall.SIGKILL}
	log, err := os.OpenFile(n.log, os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
	l.must(err)
	defer log.Close()
	_, err = fmt.Fprintf(log, "--- %s: start %d on %s\n", time.Now().Format(time.StampMilli), n.args.Run, n.machine.ip())
	l.must(err)
	n.logFrom, err = log.Seek(0, io.SeekCurrent)
	l.must(err)
	c.Stderr = log
	out, err := c.StdoutPipe()
	l.must(err)
	n.orders, err = c.StdinPipe()
	l.must(err, c.Start())
	ended, node, stranger := make(chan struct{}), int(n.args.Config.NodeID), n.args.Stranger
	n.process, n.ended, n.down = c, ended, false
	l.mu.Lock()
	defer l.mu.Unlock()
	n.report = faultReport{}
	go func() { // ends with the process
		defer close(ended)
		good := l.read(n, node, out)
		_ = c.Wait() // it may have been killed
		l.mu.Lock()
		defer l.mu.Unlock()
		if !stranger { // the end of a stranger excuses nothing
			l.history.faults = append(l.history.faults, fault{node, "end", good, time.Now()})
		}
	}()
}

// read records the output of a process until it ends. It returns when the process last sent an ack that has counted.
func (l *faultLoop) read(n *faultNode, node int, out io.Reader) time.Time {
	good, stops := time.Now(), false
	for lines := bufio.NewReader(out); ; {
		line, err := lines.ReadString('\n')
		if err != nil {
			return good // the end of the last line may be missing, since the process was killed
		}
		e, ok := parseEvent(node, line)
		if !ok {
			continue
		}
		l.mu.Lock()
		l.seen[e.kind]++
		switch e.kind {
		case "quiet", "died", "replaced":
		case "stops":
			stops = true
		case "good":
			if !stops {
				good, n.report.done = e.at, e.at
			}
		case "left", "parked", "leader":
			l.left[node] = e.count
		case "full":
			n.report.full = e.at
		case "status":
			var s faultStatus
			if json.Unmarshal([]byte(e.name), &s) == nil {
				n.report.faultStatus, n.report.at = s, e.at
			}
		case eventConfirmed:
			n.report.confirmed = e.at
			fallthrough
		default:
			l.history.events = append(l.history.events, e)
		}
		l.mu.Unlock()
	}
}

func (l *faultLoop) reportOf(n *faultNode) faultReport {
	l.mu.Lock()
	defer l.mu.Unlock()
	return n.report
}

func (l *faultLoop) count(kind string) int {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.seen[kind]
}

func (n *faultNode) alive() bool {
	select {
	case <-n.ended:
		return false
	default:
		return true
	}
}

func (n *faultNode) signal(s syscall.Signal) error { return n.process.Process.Signal(s) }

// kill is kill -9 of all the nodes at once. They stay down until start.
func (l *faultLoop) kill(nodes ...*faultNode) {
	for _, n := range nodes {
		_ = n.signal(syscall.SIGKILL) // an error: it has ended already
	}
	for _, n := range nodes {
		<-n.ended
		if status := n.process.ProcessState.Sys().(syscall.WaitStatus); l.supervised && !n.down && status.Signal() != syscall.SIGKILL {
			l.judgeEnd(n)
		}
		n.down = true
	}
}

// shutDown ends a process in good order. It stays down until start.
func (l *faultLoop) shutDown(n *faultNode) {
	n.down = true
	l.must(n.orders.Close())
	l.until("the process shuts down", func() bool { return !n.alive() })
	if !n.process.ProcessState.Success() {
		l.fail("%s", n.end())
	}
}

// freeze stops a process, and waits until none of its threads is in a system call any more.
func (l *faultLoop) freeze(n *faultNode) {
	l.must(n.signal(syscall.SIGSTOP))
	l.until("the process is frozen", func() bool {
		threads, _ := filepath.Glob(fmt.Sprintf("/proc/%d/task/*/stat", n.process.Process.Pid)) // the pattern is valid
		return !slices.ContainsFunc(threads, func(file string) bool {
			stat, _ := os.ReadFile(file)
			return !bytes.Contains(stat, []byte(") T "))
		})
	})
}

// supervise restarts a process that has ended for a good reason. Any other end fails the test.
func (l *faultLoop) supervise() {
	for _, n := range l.nodes {
		if n.down || n.alive() {
			continue
		}
		if !l.judgeEnd(n) {
			l.t.FailNow()
		}
		l.start(n)
	}
}

// judgeEnd reports whether a process had the right to end by itself: once, after it has learned that its data is old or corrupt.
func (l *faultLoop) judgeEnd(n *faultNode) bool {
	allowed := n.mayEnd && strings.Contains(n.lastWords(), "replicate: ") && strings.Contains(n.lastWords(), "rejoin")
	if n.mayEnd, n.down = false, true; allowed {
		l.t.Log(n.end())
	} else {
		l.wrong = append(l.wrong, n.end())
	}
	return allowed
}

// lastWords returns the panic of a process that has ended, or else its last line.
func (n *faultNode) lastWords() string {
	log, _ := os.ReadFile(n.log)
	log = log[min(int(n.logFrom), len(log)):]
	from := max(bytes.LastIndex(log, []byte("panic: ")), bytes.LastIndex(log, []byte("fatal error: ")))
	if from < 0 {
		from = bytes.LastIndexByte(bytes.TrimSpace(log), '\n') + 1
	}
	return string(log[from:min(from+900, len(log))])
}

// end says how the process has ended.
func (n *faultNode) end() string {
	return fmt.Sprintf("node %d has ended: %v: %q", n.args.Config.NodeID, n.process.ProcessState, n.lastWords())
}

// until waits for a condition. If that takes long the nodes say what they are doing.
func (l *faultLoop) until(what string, ok func() bool) {
	l.t.Helper()
	asked, since := false, time.Now()
	for tick := time.Tick(5 * time.Millisecond); !ok(); <-tick {
		if l.supervised {
			l.supervise()
		}
		switch waited := time.Since(since); {
		case waited > *clusterPatience:
			l.fail("not within %v: %s", *clusterPatience, what)
		case !asked && waited > *clusterPatience/2:
			asked = true
			l.tell("state", l.nodes...)
		}
	}
}

// wait lets time pass. That a fault lasts is what it is about.
func (l *faultLoop) wait(d time.Duration) {
	for end := time.Now().Add(d); time.Now().Before(end); <-time.After(min(time.Until(end), 50*time.Millisecond)) {
		l.supervise()
	}
}

// tell gives an order to those of the nodes that run.
func (l *faultLoop) tell(order string, nodes ...*faultNode) {
	for _, n := range nodes {
		_, _ = fmt.Fprintln(n.orders, order)
	}
}

// order gives each node an order, and waits until all have answered.
func (l *faultLoop) order(what string) {
	l.t.Helper()
	before := l.count(what)
	for _, n := range l.nodes {
		_, err := fmt.Fprintln(n.orders, what)
		l.must(err)
	}
	l.until("all nodes answer to "+what, func() bool { return l.count(what) >= before+len(l.nodes) })
}

// untilEach waits until each of the nodes reports something, with a status that is newer than the call.
func (l *faultLoop) untilEach(nodes []*faultNode, what string, ok func(r faultReport, since time.Time) bool) {
	l.t.Helper()
	since := time.Now()
	for _, n := range nodes {
		l.until(fmt.Sprintf("%s: %s", strings.TrimSuffix(filepath.Base(n.log), ".log"), what), func() bool {
			r := l.reportOf(n)
			return r.at.After(since) && ok(r, since)
		})
	}
}

// working waits until each of the nodes is ready, has got a confirm and has acked a message.
func (l *faultLoop) working(nodes ...*faultNode) {
	l.t.Helper()
	l.untilEach(nodes, "it is ready, publishes and consumes", func(r faultReport, since time.Time) bool {
		return r.Ready && r.confirmed.After(since) && r.done.After(since)
	})
}

// naming waits until each of the nodes has a problem of a kind in its Stats.
func (l *faultLoop) naming(kind problemKind, nodes ...*faultNode) {
	l.t.Helper()
	l.untilEach(nodes, "Stats has the problem "+string(kind), func(r faultReport, _ time.Time) bool {
		return slices.ContainsFunc(r.Problems, func(p engine.Problem) bool { return p.Kind == string(kind) })
	})
}
