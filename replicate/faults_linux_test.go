package replicate

import (
	"bufio"
	"cmp"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"io"
	"maps"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"
)

// Goal: whatever happens to the nodes and to what is between them, no confirmed message is lost, none comes back after its ack, and none
// comes twice without a cause. Method: three processes with TLS, each in a network namespace of its own and one of them on a disk of its
// own, publish and consume all the time; one fault comes after the other; in the end all is well again, the queue is drained, and the
// history is checked. -faults says how many faults there are.

var (
	clusterFaults    = flag.Int("faults", 0, "faults of TestClusterFaults; 0: skip it")
	clusterConfirmed = flag.Int("confirmed", 0, "confirmed messages that TestClusterFaults goes on for")
	clusterSeed      = flag.Uint64("faults.seed", 0, "seed of the faults; 0: from the clock")
	clusterScript    = flag.String("faults.script", "", `the first faults, with node and duration: "cut:1:12s,one way:2:8s"`)
)

// faultNode is one of the processes.
type faultNode struct {
	args    faultArgs
	space   string // its network namespace
	process *exec.Cmd
	orders  io.WriteCloser
	ended   chan struct{} // closed when the process has ended and all that it wrote was read
}

type faultLoop struct {
	t     *testing.T
	name  string // of the namespaces
	disk  string // where the last node keeps its data
	nodes []*faultNode
	rnd   *rand.Rand
	wrong []string      // what has failed; it is told last, behind the logs of the nodes
	given time.Duration // how long this fault lasts, by the script; 0: it is drawn

	mu      sync.Mutex // guards below
	history history
	seen    map[string]int // events by kind
	left    map[int]int    // the number in the last answer of each node to an order
}

func faultRun(name string, args ...string) error {
	if out, err := exec.Command(name, args...).CombinedOutput(); err != nil {
		return fmt.Errorf("%s %s: %w: %s", name, strings.Join(args, " "), err, out)
	}
	return nil
}

func (l *faultLoop) must(errs ...error) {
	l.t.Helper()
	if err := errors.Join(errs...); err != nil {
		l.t.Fatal(err)
	}
}

// network connects a namespace for each node with a bridge, which is in a namespace too.
func (l *faultLoop) network() {
	ip := func(line string) { l.t.Helper(); l.must(faultRun("ip", strings.Fields(line)...)) }
	l.t.Cleanup(func() {
		for i := range 4 {
			_ = faultRun("ip", "netns", "delete", fmt.Sprint(l.name, "-", i))
		}
	})
	hub := l.name + "-0"
	ip("netns add " + hub)
	ip("-n " + hub + " link add bridge type bridge")
	ip("-n " + hub + " link set bridge up")
	for _, n := range l.nodes {
		id := n.args.Config.NodeID
		n.space = fmt.Sprint(l.name, "-", id)
		ip("netns add " + n.space)
		ip(fmt.Sprintf("-n %s link add node%d type veth peer name eth0 netns %s", hub, id, n.space))
		ip(fmt.Sprintf("-n %s link set node%d master bridge up", hub, id))
		ip(fmt.Sprintf("-n %s address add %v/24 dev eth0", n.space, faultIP(int(id))))
		ip("-n " + n.space + " link set eth0 up")
		ip("-n " + n.space + " link set lo up")
	}
}

// mount makes a small disk for the last node. It is in memory: filling it must not keep the disk of the others busy.
func (l *faultLoop) mount() {
	dir := l.t.TempDir()
	l.must(faultRun("mount", "-t", "tmpfs", "-o", "size=1100m", "bourse", dir))
	l.t.Cleanup(func() { l.must(faultRun("umount", dir)) })
	image := filepath.Join(dir, "image")
	l.disk = filepath.Join(dir, "disk")
	l.must(os.Mkdir(l.disk, 0o700), os.WriteFile(image, nil, 0o600), os.Truncate(image, 1<<30))
	l.must(faultRun("mkfs.ext4", "-q", "-F", "-m", "0", image), faultRun("mount", "-o", "loop,noatime", image, l.disk))
	l.t.Cleanup(func() { l.must(faultRun("umount", l.disk)) })
}

func (l *faultLoop) start(n *faultNode) {
	l.t.Helper()
	n.args.Run++
	args, err := json.Marshal(n.args)
	l.must(err)
	program, err := os.Executable()
	l.must(err)
	// "ip netns exec" would keep copies of all mounts, which other tests may want to take down.
	c := exec.Command("nsenter", "--net=/run/netns/"+n.space, program)
	c.Env = append(os.Environ(), faultEnv+"="+string(args))
	log, err := os.OpenFile(n.log(), os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
	l.must(err)
	defer log.Close()
	c.Stderr = log
	out, err := c.StdoutPipe()
	l.must(err)
	n.orders, err = c.StdinPipe()
	l.must(err, c.Start())
	n.process, n.ended = c, make(chan struct{})
	go func() { // ends with the process
		defer close(n.ended)
		node, good, stops := int(n.args.Config.NodeID), time.Now(), false
		for lines := bufio.NewReader(out); ; {
			line, err := lines.ReadString('\n')
			if err != nil {
				break // the end of the last line may be missing, since the process was killed
			}
			var at int64
			e := event{node: node}
			if _, err := fmt.Sscan(line, &at, &e.kind, &e.name, &e.count); err != nil {
				continue
			}
			e.at = time.Unix(0, at)
			l.mu.Lock()
			l.seen[e.kind]++
			switch e.kind {
			case "quiet", "died", "replaced":
			case "stops":
				stops = true
			case "good":
				if !stops {
					good = e.at
				}
			case "left", "parked", "leader":
				l.left[node] = e.count
			default:
				l.history.events = append(l.history.events, e)
			}
			l.mu.Unlock()
		}
		_ = c.Wait() // it may have been killed
		l.mu.Lock()
		defer l.mu.Unlock()
		l.history.faults = append(l.history.faults, fault{node, "end", good, time.Now()})
	}()
}

// until waits for a condition. If that takes long the nodes say what they are doing.
func (l *faultLoop) until(what string, ok func() bool) {
	l.t.Helper()
	asked, since := false, time.Now()
	until(l.t, what, func() bool {
		if !asked && time.Since(since) > time.Minute {
			asked = true
			for _, n := range l.nodes {
				_, _ = fmt.Fprintln(n.orders, "state")
			}
		}
		return ok()
	})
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

// lasts waits for a time that is drawn, up to most. That a fault lasts is what it is about.
func (l *faultLoop) lasts(most time.Duration) {
	end := time.Now().Add(cmp.Or(l.given, time.Duration(l.rnd.Int64N(int64(most)))))
	poll(func() bool { return time.Now().After(end) })
}

// faults are what can happen to a node. Each of them returns when it is over.
var faults = map[string]func(l *faultLoop, n *faultNode){
	"kill": func(l *faultLoop, n *faultNode) {
		l.must(n.signal(syscall.SIGKILL))
		<-n.ended
		l.lasts(3 * time.Second)
		l.start(n)
	},
	"lost data": func(l *faultLoop, n *faultNode) {
		l.must(n.signal(syscall.SIGKILL))
		<-n.ended
		l.must(os.RemoveAll(n.args.Config.Dir))
		before := l.count("replaced")
		n.args.Anew = true
		l.start(n)
		n.args.Anew = false
		l.until("the node is replaced", func() bool { l.supervise(); return l.count("replaced") > before })
	},
	"restart": func(l *faultLoop, n *faultNode) {
		l.must(n.orders.Close())
		<-n.ended
		l.start(n)
	},
	"pause": func(l *faultLoop, n *faultNode) {
		l.must(n.signal(syscall.SIGSTOP))
		l.lasts([]time.Duration{time.Second, 15 * time.Second}[l.rnd.IntN(2)])
		l.must(n.signal(syscall.SIGCONT))
	},
	"cut": func(l *faultLoop, n *faultNode) {
		link := fmt.Sprint("node", n.args.Config.NodeID)
		l.must(faultRun("ip", "-n", l.name+"-0", "link", "set", link, "down"))
		l.lasts(12 * time.Second)
		l.must(faultRun("ip", "-n", l.name+"-0", "link", "set", link, "up"))
	},
	"one way": func(l *faultLoop, n *faultNode) { // what it sends to one of the others does not arrive
		id := int(n.args.Config.NodeID)
		nft := func(rules string) { l.must(faultRun("nsenter", "--net=/run/netns/"+l.nodes[id%3].space, "nft", rules)) }
		nft(fmt.Sprintf("table ip fault { chain in { type filter hook input priority 0; ip saddr %v drop; }; }", faultIP(id)))
		l.lasts(8 * time.Second)
		nft("delete table ip fault")
	},
	"slow disk": func(l *faultLoop, _ *faultNode) {
		l.must(faultRun("fsfreeze", "--freeze", l.disk))
		l.lasts(5 * time.Second)
		l.must(faultRun("fsfreeze", "--unfreeze", l.disk))
	},
	"full disk": func(l *faultLoop, _ *faultNode) {
		file := filepath.Join(l.disk, "ballast")
		_ = faultRun("dd", "if=/dev/zero", "of="+file, "bs=1M") // until the disk is full
		l.lasts(4 * time.Second)
		l.must(os.Remove(file))
		l.supervise()
	},
	"clock": func(l *faultLoop, n *faultNode) {
		seconds := []int{3600, -3600, 86400, 7}[l.rnd.IntN(4)]
		_, err := fmt.Fprintln(n.orders, "clock", cmp.Or(int(l.given.Seconds()), seconds))
		l.must(err)
	},
}

// supervise starts a process again that ended for want of space. No other may have ended by itself.
func (l *faultLoop) supervise() {
	l.t.Helper()
	for _, n := range l.nodes {
		if n.alive() {
			continue
		}
		log, _ := os.ReadFile(n.log())
		if n != l.nodes[2] || !strings.Contains(string(log), "no space left on device") {
			l.wrong = append(l.wrong, n.end())
			l.t.FailNow()
		}
		l.start(n)
	}
}

// end says how the process has ended, with its last panic.
func (n *faultNode) end() string {
	log, _ := os.ReadFile(n.log())
	from := strings.LastIndex(string(log), "\npanic: ")
	if from < 0 {
		from = max(0, len(log)-300)
	}
	return fmt.Sprintf("node %d has ended: %v: %.900q", n.args.Config.NodeID, n.process.ProcessState, log[from:])
}

// log is the file with the standard error of the process.
func (n *faultNode) log() string { return filepath.Join(filepath.Dir(n.args.Config.CAFile), "log") }

// startLoop starts the processes.
func startLoop(t *testing.T, poison bool) *faultLoop {
	if *clusterFaults == 0 {
		t.Skip("make cluster runs it")
	}
	return startLoopWith(t, faultArgs{Poison: poison, Probes: !poison, Config: Config{Groups: 4}})
}

func startLoopWith(t *testing.T, args faultArgs) *faultLoop {
	seed := *clusterSeed
	if seed == 0 {
		seed = uint64(time.Now().UnixNano())
	}
	t.Logf("-faults.seed=%d", seed)
	l := &faultLoop{
		t: t, name: fmt.Sprint("bourse-", os.Getpid()), rnd: rand.New(rand.NewPCG(seed, 0)), seen: map[string]int{}, left: map[int]int{},
	}
	members := map[uint64]string{}
	for id := uint64(1); id <= 3; id++ {
		members[id] = fmt.Sprintf("%v:7000", faultIP(int(id)))
	}
	authority := newCA(t)
	for id := uint64(1); id <= 3; id++ {
		c := Config{NodeID: id, RaftAddress: members[id], Members: members, Dir: t.TempDir(), Groups: args.Config.Groups}
		c.CAFile, c.CertFile, c.KeyFile = authority.issue(t)
		args.Config = c
		l.nodes = append(l.nodes, &faultNode{args: args})
	}
	l.network()
	if *clusterFaults > 0 {
		l.mount()
		l.nodes[2].args.Config.Dir = filepath.Join(l.disk, "data")
	}
	for _, n := range l.nodes {
		l.start(n)
	}
	t.Cleanup(func() {
		for _, n := range l.nodes {
			_ = n.signal(syscall.SIGKILL)
			<-n.ended
			if t.Failed() || len(l.wrong) > 0 {
				log, _ := os.ReadFile(n.log())
				t.Logf("node %d said:\n%s", n.args.Config.NodeID, log[max(0, len(log)-4000):])
			}
		}
		for _, text := range l.wrong {
			t.Errorf("%s (-faults.seed=%d)", text, seed)
		}
	})
	return l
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

// A job kills each process that works on it. It is parked after its last retry, whichever nodes it ran on.
func TestClusterPoison(t *testing.T) {
	l := startLoop(t, true)
	_, err := fmt.Fprintln(l.nodes[0].orders, "poison")
	l.must(err)
	l.until("the job is parked", func() bool {
		for _, n := range l.nodes {
			if !n.alive() {
				l.start(n) // as a supervisor does
			}
			_, _ = fmt.Fprintln(n.orders, "parked") // an error: it dies just now
		}
		l.mu.Lock()
		defer l.mu.Unlock()
		return l.left[1]+l.left[2]+l.left[3] > 0
	})
	if n := l.count("died"); n != faultRetries+1 {
		t.Errorf("the job has killed %d processes, want %d", n, faultRetries+1)
	}
}

// choose returns the fault with the number i, and its node.
func (l *faultLoop) choose(i int) (kind string, n *faultNode) {
	kinds := slices.Sorted(maps.Keys(faults))
	kind, n, l.given = kinds[i%len(kinds)], l.nodes[l.rnd.IntN(3)], 0
	if script := strings.Split(*clusterScript, ","); *clusterScript != "" && i < len(script) {
		fields := append(strings.Split(script[i], ":"), "", "")
		id, _ := strconv.Atoi(fields[1])
		given, err := time.ParseDuration(fields[2])
		if faults[fields[0]] == nil || id < 1 || id > len(l.nodes) || err != nil {
			l.t.Fatalf("-faults.script has %q, want one of %q, a node and a duration", script[i], kinds)
		}
		kind, n, l.given = fields[0], l.nodes[id-1], given
	}
	if strings.HasSuffix(kind, "disk") {
		n = l.nodes[2]
	}
	return kind, n
}

func TestClusterFaults(t *testing.T) {
	l := startLoop(t, false)
	l.until("messages are done", func() bool { return l.count(eventDone) > 1000 })

	did := map[string]int{}
	for i := 0; i < *clusterFaults || l.count(eventConfirmed) < *clusterConfirmed; i++ {
		kind, n := l.choose(i)
		from := time.Now()
		faults[kind](l, n)
		did[kind]++
		t.Logf("%s to %s: %s of node %d", from.Format("15:04:05"), time.Now().Format("15:04:05"), kind, n.args.Config.NodeID)
		l.supervise()
		done := l.count(eventDone)
		l.until(fmt.Sprintf("messages are done after %s of node %d", kind, n.args.Config.NodeID),
			func() bool { l.supervise(); return l.count(eventDone) > done+500 })
	}

	v := l.finish()
	t.Logf("faults %v, %d confirmed, %d came again, %d consumers cut off, %d wrong", did, v.confirmed, v.again, v.lost, len(v.wrong))
	t.Logf("judged: %d rounds, %d states, %d fires, %d routes", v.rounds, v.compared, v.fires, v.routes)
	if min(v.rounds, v.compared, v.fires, v.routes) == 0 {
		t.Error("a part of the checker had nothing to judge")
	}
}

// finish drains the queue, ends the processes and checks the history.
func (l *faultLoop) finish() verdict {
	t := l.t
	l.order("quiet")
	t.Logf("%s: the publishers have stopped", time.Now().Format(time.TimeOnly))
	l.drained()
	t.Logf("%s: the queue is empty", time.Now().Format(time.TimeOnly))
	for _, n := range l.nodes {
		l.must(n.orders.Close())
	}
	for _, n := range l.nodes {
		<-n.ended
		if state := n.process.ProcessState; !state.Success() {
			l.wrong = append(l.wrong, n.end())
		}
	}
	v := l.history.check(true)
	l.wrong = append(l.wrong, v.wrong[:min(len(v.wrong), 5)]...)
	return v
}

// drained waits until each node says that the queue is empty.
func (l *faultLoop) drained() {
	l.until("the queue is empty", func() bool {
		l.order("left")
		l.mu.Lock()
		defer l.mu.Unlock()
		return l.left[1]+l.left[2]+l.left[3] == 0
	})
}
