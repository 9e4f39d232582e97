package replicate

import (
	"flag"
	"fmt"
	"os"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"
)

// Goal: publishers that retry with the same ids lose nothing and double nothing, however often the leader of their queue goes. Method: the
// processes of TestClusterFaults. In each round the leader is killed and started again, and then the next leader is shut down and started
// again. The history is checked in the end. The pauses are printed, and not judged.

var (
	clusterRounds = flag.Int("rounds", 0, "rounds of TestClusterLeaders; 0: skip it")
	clusterIdle   = flag.Duration("idle", 0, "how long TestClusterIdle measures each size; 0: skip it")
	// At full speed the history of hundreds of rounds would not fit into memory.
	clusterPace = flag.Duration("rounds.pace", 30*time.Millisecond, "time between two messages of a publisher; 0: batches at full speed")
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

// depose ends the leader and starts it again. It returns the longest time that another node has waited for its next confirm, from the
// beginning of the end until the process is gone and both publish again. So a confirm that was under way does not hide the pause.
func (l *faultLoop) depose(kind string, end func(*faultNode) error) (pause time.Duration) {
	n := l.leader()
	seen, from := l.events(), time.Now()
	l.must(end(n))
	l.until("the process ends", func() bool { return !n.alive() })
	if state := n.process.ProcessState; kind != "kill" && !state.Success() {
		l.t.Errorf("node %d: %v", n.args.Config.NodeID, state)
	}
	again := l.confirms(1, n)
	l.start(n)
	l.confirms(100, nil) // it has joined, and what its last session held is back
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

func quantiles(all []time.Duration) string {
	slices.Sort(all)
	at := func(percent int) time.Duration { return all[(len(all)*percent+99)/100-1] }
	return fmt.Sprintf("median %v, p99 %v, worst %v", at(50), at(99), at(100))
}

func TestClusterLeaders(t *testing.T) {
	if *clusterRounds == 0 {
		t.Skip("make leaders runs it")
	}
	l := startLoopWith(t, faultArgs{Pace: *clusterPace})
	l.confirms(100, nil)
	var kills, shutdowns []time.Duration
	for round := range *clusterRounds {
		from := time.Now()
		kills = append(kills, l.depose("kill", func(n *faultNode) error { return n.signal(syscall.SIGKILL) }))
		shutdowns = append(shutdowns, l.depose("restart", func(n *faultNode) error { return n.orders.Close() }))
		t.Logf("round %d took %.1f s: kill %v, Shutdown %v", round+1, time.Since(from).Seconds(), kills[round], shutdowns[round])
	}
	t.Logf("next confirm after a kill:   %s", quantiles(kills))
	t.Logf("next confirm after Shutdown: %s", quantiles(shutdowns))
	v := l.finish()
	t.Logf("%d rounds, %d confirmed, %d came again, %d wrong", *clusterRounds, v.confirmed, v.again, len(v.wrong))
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
