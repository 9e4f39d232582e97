package cluster

import (
	"context"
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/logapi"
	"github.com/boursemq/bourse/internal/test/inspect"
	"github.com/boursemq/bourse/replicate"
	"github.com/boursemq/bourse/replicate/internal/group"
	"github.com/boursemq/bourse/replicate/internal/peers"
	"github.com/boursemq/bourse/replicate/internal/problems"
	"github.com/boursemq/bourse/replicate/internal/test/testkit"
	"github.com/boursemq/bourse/replicate/internal/timing"
)

func TestHealthOfNodes(t *testing.T) { simulate(t, testHealthOfNodes) }

func testHealthOfNodes(t *testing.T) {
	b := startBrokers(t)
	sees := func(i int, problems string) {
		t.Helper()
		until(t, problems, func() bool { return testkit.ProblemWords(inspect.Stats(t, b.at(i)).Cluster.Problems) == problems })
	}
	well := func() {
		t.Helper()
		for i := range b.all {
			until(t, "all is well", func() bool { return b.at(i).Health() == bourse.Health{Live: true, Ready: true, SafeToStop: true} })
			sees(i, "")
		}
	}
	well()
	partsOf(b.nodes[1]).problems.Raise(problems.Certificate, 2, "only node 2 knows")
	sees(0, "certificate:2")
	partsOf(b.nodes[1]).problems.Clear(problems.Certificate, 2)

	b.close(t, 2)
	sees(0, "at_risk:0 unreachable:3")
	until(t, "its lease is over", func() bool { return len(inspect.Stats(t, b.at(0)).Cluster.Nodes) == 2 })
	if m := inspect.Stats(t, b.at(0)).Cluster.Members; len(m) != 3 || m[2].State != engine.MemberDown || m[2].LastContact <= 0 ||
		m[2].Address != b.cfgs[2].RaftAddress || len(m[0].Features) == 0 ||
		strings.Contains(fmt.Sprint(m[0].Features), peers.RequiredMark) {
		t.Errorf("the members are %+v", m)
	}
	until(t, "it is ready", func() bool { return b.at(0).Health().Ready })
	if err := b.at(0).Declare(ctxOf(t), bourse.Queue{Name: "missed"}); err != nil {
		t.Fatal(err)
	}

	// Node 3 returns, and catches up in the metadata group only.
	b.nodes[2] = nil
	if err := b.start(); err != nil {
		t.Fatal(err)
	}
	missed, _ := inspect.QueueStats(t, b.at(0), "missed")
	held := &heldOpens{realNode: b.nodes[2], groupID: missed.Shard, release: make(chan struct{})}
	var opening sync.WaitGroup
	opening.Go(func() { // NewBroker waits for the group if it hears of it early enough
		broker, err := bourse.NewBroker(ctxOf(t), bourse.Options{Engine: held})
		if err != nil {
			t.Error(err)
		}
		b.all[2] = broker
	})
	release := sync.OnceFunc(func() { close(held.release); opening.Wait() })
	defer release()
	until(t, "it misses the group", func() bool { return strings.Contains(held.Report().NotReady, "not opened 1 of its Raft groups") })
	until(t, "node 1 knows", func() bool { return strings.Contains(b.at(0).Health().WhyNotSafe, "node 3 is catching up") })
	until(t, "node 3 may stop", func() bool { return held.Report().NotSafeToStop == "" })
	release()
	well()

	together(2, func(i int) { b.close(t, i+1) })
	sees(0, "no_majority:1 unreachable:2 unreachable:3")
	if h := b.at(0).Health(); !h.Live || h.Ready || h.SafeToStop || !strings.Contains(h.WhyNotReady, "reaches 1 of 3") {
		t.Errorf("alone: %+v", h)
	}
}

// realNode can be embedded without hiding the method Node.
type realNode = replicate.Node

// heldOpens is a node that does not open one group until release is closed.
type heldOpens struct {
	*realNode
	groupID uint64
	release chan struct{}
}

func (h *heldOpens) Open(ctx context.Context, groupID uint64, m logapi.Machine) (logapi.Log, error) {
	if groupID == h.groupID {
		<-h.release
	}
	return h.realNode.Open(ctx, groupID, m)
}

// A replica that applies nothing any more has not caught up, although it answers and votes.
func TestStuckReplicaIsNotReady(t *testing.T) { simulate(t, testStuckReplicaIsNotReady) }

func testStuckReplicaIsNotReady(t *testing.T) {
	b, ctx := startBrokers(t), ctxOf(t)
	if err := b.at(0).Declare(ctx, bourse.Queue{Name: "q"}); err != nil {
		t.Fatal(err)
	}
	q, _ := inspect.QueueStats(t, b.at(0), "q")
	b.moveLeadersTo(1, q.Shard)
	until(t, "all have caught up", func() bool {
		return b.at(0).Health().SafeToStop && len(partsOf(b.nodes[2]).groups.AllHosted()) == int(q.Shard)
	})
	until(t, "node 3 knows the leader", func() bool { return b.nodes[2].Leader(q.Shard) == 1 })
	for range 2 { // so that a whole round has passed since, and left no other doubt
		since := time.Now()
		counts := 3 * timing.Timeouts{RTT: b.cfgs[2].RTT}.Request() // for so long after its end
		until(t, "a round ends", func() bool { return partsOf(b.nodes[2]).health.CaughtUp(since.Add(counts)) })
	}
	stuck := partsOf(b.nodes[2]).groups.AllHosted()[q.Shard-1].Replica()
	stuck.Lock()
	release := sync.OnceFunc(stuck.Unlock)
	defer release()
	for range 2 * group.MaxLag {
		if _, err := b.at(0).Enqueue(ctx, "q", bourse.Message{}); err != nil {
			t.Fatal(err)
		}
	}
	until(t, "node 3 is not ready", func() bool { return strings.Contains(b.at(2).Health().WhyNotReady, "it is behind in") })
	until(t, "node 1 knows", func() bool {
		m := inspect.Stats(t, b.at(0)).Cluster.Members[2]
		return m.State == engine.MemberCatchingUp && m.Lag > group.MaxLag && !b.at(0).Health().SafeToStop
	})
	release()
	until(t, "it has caught up", func() bool { return b.at(2).Health().Ready && b.at(0).Health().SafeToStop })
}

func TestHealthOfOneMember(t *testing.T) { simulate(t, testHealthOfOneMember) }

func testHealthOfOneMember(t *testing.T) {
	b := newClusterOf(t, 1).startBrokers(t, func(*replicate.Node) {}).at(0)
	until(t, "all is well", func() bool { return b.Health() == bourse.Health{Live: true, Ready: true, SafeToStop: true} })
	if s := inspect.Stats(t, b).Cluster; len(s.Members) != 1 || s.Members[0].State != engine.MemberUp || len(s.Problems) > 0 {
		t.Errorf("the cluster is %+v", s)
	}
}

func TestRestartWithoutAQuorumSaysWhatItWaitsFor(t *testing.T) {
	simulate(t, func(t *testing.T) {
		l := newLinked(t, 3)
		names := engine.NamesOf(l.all[0].node.Report().Members)
		together(len(l.all), func(i int) { l.all[i].stop() })
		l.cut(0, 1) // one machine is silent, and the other has a closed port
		var log testkit.Log
		cfg, began := l.all[0].cfg, time.Now()
		cfg.Logger = log.Logger()
		l.run(cfg)
		passes(5*time.Second - time.Since(began))
		for _, text := range []string{"its calls wait", "node " + names.Of(l.all[1].node.Node()) + " is down"} {
			if !log.Has(text) {
				t.Errorf("the log lacks %q", text)
			}
		}
	})
}
