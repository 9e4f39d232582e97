package replicate

import (
	"cmp"
	"flag"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"time"
)

// Goal: whatever happens to the nodes, to the network and at the hands of an operator, no confirmed message is lost, none comes back after
// its ack, none comes twice without a cause, and the cluster heals with no manual step. Method: three processes with TLS, each with its own
// network namespace, host name and volume, publish and consume all the time. One fault follows the other, often together with kill -9.
// After each fault all nodes must be ready and report no problem. In the end the queue is drained, and the history is checked.

var (
	clusterFaults    = flag.Int("faults", 0, "faults of TestClusterFaults; -1: each kind once; 0: skip it")
	clusterConfirmed = flag.Int("confirmed", 0, "confirmed messages that TestClusterFaults goes on for")
	clusterSeed      = flag.Uint64("faults.seed", 0, "seed of the faults; 0: from the clock")
	clusterScript    = flag.String("faults.script", "", `first faults as kind:node:duration:kills:file, like "cut:1:12s,wiped:2::all"`)
	clusterCut       = flag.Duration("faults.cut", 20*time.Second, "duration of a long cut")
	clusterBack      = flag.Duration("faults.back", 0, "limit for a node to be back after a cut or at a new address; 0: only report it")
	clusterPatience  = flag.Duration("faults.patience", patience, "timeout of each wait")
	clusterLogs      = flag.String("faults.logs", "", "directory that keeps detailed logs of the nodes, in a folder for each seed")
)

// faultsPerCluster bounds the history, which is kept in memory, and the time that it takes to replay a seed.
const faultsPerCluster = 56

func faultSeed() uint64 { return cmp.Or(*clusterSeed, uint64(time.Now().UnixNano())) }

// faultStep is one fault.
type faultStep struct {
	kind  string
	node  *faultNode
	given time.Duration // how long it lasts; 0: that is drawn
	kills string        // one of faultKills, until they have happened
	file  string        // for "corrupt", how the path of the file ends; empty: it is drawn
}

// faultKills says who is killed in addition to a fault: nobody, its node, another node, or all three.
var faultKills = []string{"none", "self", "other", "all"}

// String returns the step as a part of -faults.script.
func (s faultStep) String() string {
	return fmt.Sprintf("%s:%d:%s:%s", s.kind, s.node.args.Config.NodeID, strings.TrimPrefix(s.given.String(), "0s"), s.kills)
}

func scriptedFaults() []string {
	return strings.FieldsFunc(*clusterScript, func(r rune) bool { return r == ',' })
}

// choose draws the fault with the number i. The kinds come in shuffled rounds. Each fault has its own random numbers, so that the timing of
// one cannot change the next.
func (l *faultLoop) choose(i int) faultStep {
	kinds := faultKinds()
	rand.New(rand.NewPCG(l.seed, ^uint64(i/len(kinds)))).Shuffle(len(kinds), func(a, b int) { kinds[a], kinds[b] = kinds[b], kinds[a] })
	l.rnd = rand.New(rand.NewPCG(l.seed, uint64(i+1)))
	s := faultStep{kind: kinds[i%len(kinds)], node: l.nodes[l.rnd.IntN(3)], kills: faultKills[l.rnd.IntN(len(faultKills))]}
	if spared := l.rnd.IntN(2) == 0; spared && !faults[s.kind].losesData {
		s.kills = "none"
	}
	script := scriptedFaults()
	if i >= len(script) {
		return s
	}
	fields := append(strings.Split(script[i], ":"), "", "", "", "")
	id, _ := strconv.Atoi(fields[1])
	given, err := time.ParseDuration(cmp.Or(fields[2], "0s"))
	kills := cmp.Or(fields[3], "none")
	if faults[fields[0]].run == nil || id < 1 || id > len(l.nodes) || err != nil || !slices.Contains(faultKills, kills) {
		l.t.Fatalf("-faults.script has %q, want one of %q, a node, a duration or nothing, and one of %q",
			script[i], faultKinds(), faultKills)
	}
	return faultStep{fields[0], l.nodes[id-1], given, kills, fields[4]}
}

// The clusters share nothing, so as many run at once as -parallel allows, and one that fails does not stop the others.
func TestClusterFaults(t *testing.T) {
	total := max(*clusterFaults, len(scriptedFaults()))
	if *clusterFaults < 0 {
		total = len(faultKinds())
	}
	if total == 0 {
		t.Skip("make cluster runs it")
	}
	var did, confirmed, passed atomic.Int64
	clusters, seed := (total+faultsPerCluster-1)/faultsPerCluster, faultSeed()
	t.Cleanup(func() {
		t.Logf("%d of %d clusters have passed, with %d faults and %d confirmed messages (-faults.seed=%d)",
			passed.Load(), clusters, did.Load(), confirmed.Load(), seed)
	})
	for i := range clusters {
		count := min(total-i*faultsPerCluster, faultsPerCluster)
		t.Run(fmt.Sprint("cluster ", i+1), func(t *testing.T) {
			t.Parallel()
			var faults, messages int
			t.Cleanup(func() { // runs after faultLoop.close, which gives the verdict
				if !t.Failed() {
					passed.Add(1)
					did.Add(int64(faults))
					confirmed.Add(int64(messages))
				}
			})
			faults, messages = runFaults(t, seed+uint64(i), count, (*clusterConfirmed*count+total-1)/total)
		})
	}
}

// runFaults puts a new cluster through count faults, and through more until it has confirmed least messages. It returns both numbers.
func runFaults(t *testing.T, seed uint64, count, least int) (did, confirmed int) {
	// The load is light, so snapshots must come early to be a part of the test.
	l := startSeeded(t, faultArgs{Probes: true, Config: Config{Groups: 4, SnapshotBytes: 2 << 20}}, seed)
	l.supervised = true
	l.healed()
	for ; did < count || l.count(eventConfirmed) < least; did++ {
		l.inflict(l.choose(did))
	}
	v := l.finish()
	t.Logf("%d faults, %d confirmed, %d came again, %d consumers cut off, %d wrong", did, v.confirmed, v.again, v.lost, len(v.wrong))
	t.Logf("judged: %d rounds, %d states, %d fires, %d routes", v.rounds, v.compared, v.fires, v.routes)
	for _, kind := range slices.Sorted(maps.Keys(l.times)) {
		t.Logf("back after %s: %v", kind, l.times[kind])
	}
	if min(v.rounds, v.compared, v.fires, v.routes) == 0 {
		t.Error("a part of the checker had nothing to judge")
	}
	return did, v.confirmed
}

// inflict runs one fault, and waits until the cluster has healed.
func (l *faultLoop) inflict(s faultStep) {
	l.t.Logf("%s %v", time.Now().Format("15:04:05.000"), s)
	l.step = s
	kind, replicas := faults[s.kind], map[*faultNode]uint64{}
	for _, n := range l.nodes {
		replicas[n] = l.reportOf(n).Replica
	}
	l.tell("burst", l.nodes...)
	l.wait(l.draw(100 * time.Millisecond))
	kind.run(l, s.node)
	l.crash()
	l.healed()
	s.node.mayEnd = false
	for _, n := range l.nodes {
		if l.reportOf(n).Replica != replicas[n] && (n != s.node || !kind.losesData) {
			l.fail("node %d has given up good data after %v", n.args.Config.NodeID, s)
		}
	}
	if kind.proves {
		l.needed(s.node)
	}
}

func (l *faultLoop) draw(most time.Duration) time.Duration {
	return time.Duration(l.rnd.Int64N(int64(most)))
}

// lasts waits for the duration that the script gives, or else for one that is drawn.
func (l *faultLoop) lasts(most time.Duration) { l.wait(cmp.Or(l.step.given, l.draw(most))) }

// waitCalmly waits until end. The load is calm in the middle of a long wait, when all timeouts have passed and the recovery is still far.
func (l *faultLoop) waitCalmly(end time.Time) {
	const first, last = 15 * time.Second, 5 * time.Second
	if time.Until(end) > first+last {
		l.wait(first)
		l.tell("calm", l.nodes...)
		l.wait(time.Until(end) - last)
		l.tell("busy", l.nodes...)
	}
	l.wait(time.Until(end))
}

// crash carries out the kills of the current fault, unless that was done. A fault calls it at its most delicate moment; by default that is
// the recovery. Short delays are the most likely, since most steps of a recovery come early.
func (l *faultLoop) crash() {
	n := l.step.node
	victims := map[string][]*faultNode{"self": {n}, "other": {l.others(n)[l.rnd.IntN(2)]}, "all": l.nodes}[l.step.kills]
	victims = slices.DeleteFunc(slices.Clone(victims), func(n *faultNode) bool { return n.down })
	if l.step.kills = "none"; len(victims) > 0 {
		l.wait(l.draw(2 * time.Second >> l.rnd.IntN(4)))
		l.kill(victims...)
		l.startShuffled(victims)
	}
}

func (l *faultLoop) startShuffled(nodes []*faultNode) {
	for _, i := range l.rnd.Perm(len(nodes)) {
		l.wait(l.draw(500 * time.Millisecond))
		l.start(nodes[i])
	}
}

// healed waits until all nodes work, and none reports a problem.
func (l *faultLoop) healed() {
	l.t.Helper()
	l.untilEach(l.nodes, "Stats has no problem", func(r faultReport, _ time.Time) bool { return r.Ready && len(r.Problems) == 0 })
	l.working(l.nodes...)
}

// needed shows that a node counts towards the majority of every Raft group again: the cluster works without one of the other nodes.
func (l *faultLoop) needed(n *faultNode) {
	other := l.others(n)[l.rnd.IntN(2)]
	l.kill(other)
	l.working(l.others(other)...)
	l.start(other)
	l.healed()
}

// timeBack measures how long a node takes from now to be ready and to get a confirm. cached is how long its name may still resolve to its
// old IP address, which is added to the limit.
func (l *faultLoop) timeBack(n *faultNode, cached time.Duration) {
	from, label := time.Now(), l.step.kind
	l.untilEach([]*faultNode{n}, "it is back", func(r faultReport, since time.Time) bool { return r.Ready && r.confirmed.After(since) })
	took := time.Since(from).Round(10 * time.Millisecond)
	if cached > 0 {
		label += " with a stale resolver cache"
	}
	l.times[label] = append(l.times[label], took)
	if limit := *clusterBack + cached; *clusterBack > 0 && took > limit {
		l.wrong = append(l.wrong, fmt.Sprintf("node %d was back %v after %s at %s, want at most %v",
			n.args.Config.NodeID, took, label, from.Format("15:04:05.000"), limit))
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
		n.down = true
		l.must(n.orders.Close())
	}
	for _, n := range l.nodes {
		l.until("the process shuts down", func() bool { return !n.alive() })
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

// A job kills each process that works on it. It is parked after its last retry, whichever nodes it ran on.
func TestClusterPoison(t *testing.T) {
	if *clusterFaults == 0 {
		t.Skip("make cluster runs it")
	}
	l := startLoopWith(t, faultArgs{Poison: true, Config: Config{Groups: 4}})
	l.tell("poison", l.nodes[0])
	l.until("the job is parked", func() bool {
		for _, n := range l.nodes {
			if !n.alive() {
				l.start(n) // as a supervisor does
			}
		}
		l.tell("parked", l.nodes...)
		l.mu.Lock()
		defer l.mu.Unlock()
		return l.left[1]+l.left[2]+l.left[3] > 0
	})
	if n := l.count("died"); n != faultRetries+1 {
		t.Errorf("the job has killed %d processes, want %d", n, faultRetries+1)
	}
}
