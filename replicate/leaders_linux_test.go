package replicate

import (
	"flag"
	"fmt"
	"io"
	"maps"
	"math"
	"os"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"
)

// Goal: publishers that retry with the same ids lose nothing and double nothing, however often the leader of their queue goes. Method: the
// processes of TestClusterFaults. In each round the leader is killed and started again, and then the next leader is shut down and started
// again. The history is checked in the end, and no group whose leader lived may have held an election. The pauses are judged only
// against the bounds that flags give, which "make leaders" does.

var (
	clusterRounds = flag.Int("rounds", 0, "rounds of TestClusterLeaders; 0: skip it")
	clusterIdle   = flag.Duration("idle", 0, "how long TestClusterIdle measures each size; 0: skip it")
	// At full speed the history of hundreds of rounds would not fit into memory.
	clusterPace = flag.Duration("rounds.pace", 30*time.Millisecond, "time between two messages of a publisher; 0: batches at full speed")

	clusterMedian = flag.Duration("rounds.median", 0, "bound for the median pause after a kill; 0: none")
	clusterP99    = flag.Duration("rounds.p99", 0, "bound for the 99th percentile of the pauses after a kill; 0: none")
)

// leader returns the node that all take for the leader of the queue.
func (l *faultLoop) leader() (n *faultNode) {
	l.until("all nodes know one leader", func() bool {
		l.order("leader")
		l.mu.Lock()
		defer l.mu.Unlock()
		if id := l.left[1]; id != 0 && id == l.left[2] && id == l.left[3] {
			n = l.nodes[id-1]
		}
		return n != nil
	})
	return n
}

// confirms waits until each node except one has got so many confirms for messages that it first tried after the call. It returns by node
// when the first of those came.
func (l *faultLoop) confirms(want int, except *faultNode) map[int]time.Time {
	since, seen := time.Now(), l.events()
	first, count, tried := map[int]time.Time{}, map[int]int{}, map[string]bool{}
	l.until("messages are confirmed", func() bool {
		l.mu.Lock()
		defer l.mu.Unlock()
		for _, e := range l.history.events[seen:] {
			switch {
			case e.kind == eventTried && e.at.After(since):
				tried[e.name] = true
			case e.kind == eventConfirmed && tried[e.name]:
				if count[e.node]++; count[e.node] == 1 {
					first[e.node] = e.at
				}
			}
		}
		seen = len(l.history.events)
		return !slices.ContainsFunc(l.nodes, func(n *faultNode) bool { return n != except && count[int(n.args.Config.NodeID)] < want })
	})
	return first
}

func (l *faultLoop) events() int {
	l.mu.Lock()
	defer l.mu.Unlock()
	return len(l.history.events)
}

// ruler is the leader of a group, and its term.
type ruler struct{ node, term int }

var rulerLine = regexp.MustCompile(`shard (\d+): leader (\d+) in term (\d+)`)

// rulers returns the leaders by shard, once all running nodes know the same ones.
func (l *faultLoop) rulers() (all map[int]ruler) {
	l.until("all nodes know the leaders of all groups", func() bool {
		all = nil
		for _, n := range l.nodes {
			if !n.alive() {
				continue
			}
			before, err := os.Stat(n.log)
			l.must(err)
			answers := l.count("leader")
			l.tell("state\nleader", n) // the answer to the second order shows that the first is done
			l.until("the node has written its state", func() bool { return l.count("leader") > answers })
			known := map[int]ruler{}
			for _, m := range rulerLine.FindAllStringSubmatch(l.logOf(n, before.Size()), -1) {
				var shard int
				var r ruler
				_, err := fmt.Sscan(strings.Join(m[1:], " "), &shard, &r.node, &r.term)
				if l.must(err); r.node == 0 || !l.nodes[r.node-1].alive() {
					return false
				}
				known[shard] = r
			}
			if len(known) == 0 || all != nil && !maps.Equal(all, known) {
				return false
			}
			all = known
		}
		return true
	})
	return all
}

// logOf returns the log of a node from an offset on.
func (l *faultLoop) logOf(n *faultNode, from int64) string {
	f, err := os.Open(n.log)
	l.must(err)
	log, err := io.ReadAll(io.NewSectionReader(f, from, math.MaxInt64-from))
	l.must(err, f.Close())
	return string(log)
}

// elections counts the terms that the groups have gone through.
type elections struct {
	last map[int]ruler

	needed   int // the leader had ended
	repeated int // further ones, until such a group had its next leader
	needless int // the leader was alive
}

// count adds the elections since the last call. ended is the node that has ended meanwhile, or 0.
func (e *elections) count(l *faultLoop, ended int) {
	now := l.rulers()
	for shard, before := range e.last {
		switch terms := now[shard].term - before.term; {
		case terms <= 0:
		case before.node == ended:
			e.needed, e.repeated = e.needed+1, e.repeated+terms-1
		default:
			e.needless += terms
			l.t.Logf("needless election in shard %d: from %+v to %+v", shard, before, now[shard])
		}
	}
	e.last = now
}

// depose ends the leader and starts it again. It returns the longest time that another node has waited for its next confirm, from the
// beginning of the end until the process is gone and both publish again. So a confirm that was under way does not hide the pause.
func (l *faultLoop) depose(kind string, held *elections, end func(*faultNode) error) (pause time.Duration) {
	held.count(l, 0)
	n := l.leader()
	seen, from := l.events(), time.Now()
	l.must(end(n))
	l.until("the process ends", func() bool { return !n.alive() })
	if state := n.process.ProcessState; kind != "kill" && !state.Success() {
		l.t.Errorf("node %d: %v", n.args.Config.NodeID, state)
	}
	again := l.confirms(1, n)
	held.count(l, int(n.args.Config.NodeID))
	l.start(n)
	l.confirms(20, nil) // it has joined, and what its last session held is back
	l.mu.Lock()
	defer l.mu.Unlock()
	for node, to := range again {
		last := from
		for _, e := range l.history.events[seen:] {
			if e.node == node && e.kind == eventConfirmed && e.at.After(last) && !e.at.After(to) {
				pause, last = max(pause, e.at.Sub(last)), e.at
			}
		}
	}
	return pause.Round(time.Millisecond)
}

func percentile(all []time.Duration, percent int) time.Duration {
	return slices.Sorted(slices.Values(all))[(len(all)*percent+99)/100-1]
}

func quantiles(all []time.Duration) string {
	return fmt.Sprintf("median %v, p99 %v, worst %v", percentile(all, 50), percentile(all, 99), percentile(all, 100))
}

func TestClusterLeaders(t *testing.T) {
	if *clusterRounds == 0 {
		t.Skip("make leaders runs it")
	}
	// Spreading would count as elections, and without snapshots each restart would replay more than the one before.
	l := startLoopWith(t, faultArgs{Pace: *clusterPace, Config: Config{KeepLeaders: true, SnapshotBytes: 1 << 20}})
	l.confirms(100, nil)
	var held elections
	var kills, shutdowns, withMetadata []time.Duration
	for round := range *clusterRounds {
		from := time.Now()
		metadata := false
		kills = append(kills, l.depose("kill", &held, func(n *faultNode) error {
			metadata = held.last[1].node == int(n.args.Config.NodeID)
			return n.signal(syscall.SIGKILL)
		}))
		if metadata {
			withMetadata = append(withMetadata, kills[round])
		}
		shutdowns = append(shutdowns, l.depose("restart", &held, func(n *faultNode) error { return n.orders.Close() }))
		t.Logf("round %d took %.1f s: kill %v, Shutdown %v", round+1, time.Since(from).Seconds(), kills[round], shutdowns[round])
	}
	t.Logf("next confirm after a kill:   %s", quantiles(kills))
	if len(withMetadata) > 0 {
		t.Logf("  of these, %d kills of the metadata group's leader: %s", len(withMetadata), quantiles(withMetadata))
	}
	t.Logf("next confirm after Shutdown: %s", quantiles(shutdowns))
	held.count(l, 0)
	t.Logf("elections: %d needed, %d repeated, %d needless", held.needed, held.repeated, held.needless)
	if held.needless > 0 {
		t.Errorf("%d elections in groups whose leader was alive", held.needless)
	}
	for percent, bound := range map[int]time.Duration{50: *clusterMedian, 99: *clusterP99} {
		if got := percentile(kills, percent); bound > 0 && got > bound {
			t.Errorf("percentile %d of the pauses after a kill is %v, want at most %v", percent, got, bound)
		}
	}
	v := l.finish()
	t.Logf("%d rounds, %d confirmed, %d came again, %d wrong", *clusterRounds, v.confirmed, v.again, len(v.wrong))
}

// Goal: a leader whose process lives is never deposed by the fast path, whatever its followers see of it. Method: it is paused, cut off in
// one direction, and refuses one follower, each for longer than pings take to notice. A kill in the end shows that the path would be seen.
func TestClusterLiveLeader(t *testing.T) {
	if *clusterRounds == 0 {
		t.Skip("make leaders runs it")
	}
	l := startLoopWith(t, faultArgs{Pace: *clusterPace, Config: Config{KeepLeaders: true}})
	fastPaths := func() (count int) {
		for _, n := range l.nodes {
			count += strings.Count(l.logOf(n, 0), electsAtOnce)
		}
		return count
	}
	for name, begin := range map[string]func(leader, follower *faultNode) (end func()){
		"paused": func(leader, _ *faultNode) func() {
			l.freeze(leader)
			return func() { l.must(leader.signal(syscall.SIGCONT)) }
		},
		"not heard by one follower": func(leader, follower *faultNode) func() {
			l.drop(leader.machine, follower.machine)
			return func() { l.pass(leader.machine, follower.machine) }
		},
		"refusing one follower": func(leader, follower *faultNode) func() {
			rule := "ip saddr " + follower.machine.ip() + " tcp dport 7000 reject with tcp reset"
			l.nft(leader.machine, "table ip live { chain in { type filter hook input priority 0; "+rule+"; }; }")
			return func() { l.nft(leader.machine, "delete table ip live") }
		},
	} {
		l.confirms(20, nil)
		leader := l.leader()
		end := begin(leader, l.others(leader)[0])
		l.wait(6 * time.Second)
		end()
		if l.confirms(20, nil); fastPaths() > 0 {
			t.Fatalf("a leader that was %s was taken for dead", name)
		}
	}
	l.depose("kill", new(elections), func(n *faultNode) error { return n.signal(syscall.SIGKILL) })
	if fastPaths() == 0 {
		t.Error("a killed leader was not taken for dead")
	}
	l.finish()
}

// usage returns the processor time and the resident memory of all processes together.
func (l *faultLoop) usage() (busy time.Duration, bytes int) {
	for _, n := range l.nodes {
		stat, err := os.ReadFile(fmt.Sprintf("/proc/%d/stat", n.process.Process.Pid))
		l.must(err)
		field := func(i int) int {
			v, err := strconv.Atoi(strings.Fields(string(stat))[i-1])
			l.must(err)
			return v
		}
		busy, bytes = busy+time.Duration(field(14)+field(15))*time.Second/100, bytes+field(24)*os.Getpagesize()
	}
	return busy, bytes
}

// TestClusterIdle prints what nodes take that have a subscription to each queue, and no messages.
func TestClusterIdle(t *testing.T) {
	if *clusterIdle == 0 {
		t.Skip("make cluster-figures runs it")
	}
	for _, queues := range []int{1, 100, 1000} {
		t.Run(fmt.Sprint(queues), func(t *testing.T) {
			l := startLoopWith(t, faultArgs{Idle: queues})
			l.until("all nodes have subscribed", func() bool { return l.count("quiet") == len(l.nodes) })
			before, _ := l.usage()
			<-time.After(*clusterIdle)
			busy, bytes := l.usage()
			t.Logf("%d queues: %d %% of a core for all nodes, %d MiB a node", queues, 100*(busy-before) / *clusterIdle, bytes/3>>20)
		})
	}
}
