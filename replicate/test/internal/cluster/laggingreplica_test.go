package cluster

import (
	"bytes"
	"context"
	"testing"

	"github.com/lni/dragonboat/v4"

	"github.com/boursemq/bourse/internal/logapi"
	"github.com/boursemq/bourse/internal/test/enginetest"
	"github.com/boursemq/bourse/replicate/internal/test/testkit"
)

// publish streams n numbers through whoever leads and returns when all are confirmed.
func publish(t *testing.T, s *testkit.Stream, n int, logs []logapi.Log) {
	t.Helper()
	s.Run(n, 200, func() logapi.Log { return leading(logs) }, func(int) {})
}

// Goal: a replica that missed so much that the log behind it is gone gets a snapshot from
// another node, with the kept commands, and ends in the same state. So it is between
// nodes with this log store, and with Dragonboat's.
func TestLaggingReplica(t *testing.T) {
	t.Parallel()
	for name, pebble := range map[string][]uint64{"alike": nil, "to Pebble": {3}, "from Pebble": {1, 2}} {
		for _, how := range []string{"plain", "TLS"} {
			testkit.RunCase(t, name+" "+how, pebble != nil, func(t *testing.T) {
				c := newCluster(t)
				c.pebble = pebble
				if how == "TLS" {
					c.secure(t)
				}
				laggingReplica(t, c)
			})
		}
	}
}

func laggingReplica(t *testing.T, c *cluster) {
	if err := c.start(); err != nil {
		t.Fatal(err)
	}
	logs, ms := c.openAll()
	publish(t, testkit.NewStream(t), 300, logs)
	if err := c.nodes[2].Close(); err != nil {
		t.Fatal(err)
	}
	c.nodes[2] = nil
	missed := testkit.NewStream(t)
	missed.Tries = make([]*testkit.Try, 1000) // other ids than before
	publish(t, missed, 1000, logs[:2])
	until(t, "the survivors agree", func() bool { return ms[0].Hash() == ms[1].Hash() })
	for _, n := range c.nodes[:2] {
		ctx, cancel := context.WithTimeout(context.Background(), hangTimeout)
		_, err := partsOf(n).host.NodeHost().SyncRequestSnapshot(ctx, 1, dragonboat.SnapshotOption{OverrideCompactionOverhead: true})
		cancel()
		if err != nil {
			t.Fatal(err)
		}
		until(t, "the log is cut off", func() bool {
			r, err := partsOf(n).host.NodeHost().GetLogReader(1)
			if err != nil {
				return false
			}
			first, _ := r.GetRange()
			return first > r.Snapshot().Index && first > 1
		})
	}
	if err := c.start(); err != nil {
		t.Fatal(err)
	}
	m := enginetest.NewMachine()
	l, err := c.nodes[2].Open(context.Background(), 1, m)
	if err != nil {
		t.Fatal(err)
	}
	until(t, "the lagging node has caught up", func() bool { return m.Hash() == ms[0].Hash() })
	if diff := m.Diff(ms[0]); diff != "" {
		t.Fatal(diff)
	}
	if restores, _ := m.Recovered(); restores == 0 {
		t.Error("it caught up without a snapshot")
	}
	bodies := m.Bodies()
	if len(bodies) < 100 {
		t.Fatalf("%d commands are kept", len(bodies))
	}
	for _, b := range bodies {
		here, err := l.Read(b.Ref, b.Size, nil)
		if err != nil {
			t.Fatal(err)
		}
		there, err := logs[0].Read(b.Ref, b.Size, nil)
		if err != nil {
			t.Fatal(err)
		}
		if !bytes.Equal(here, there) {
			t.Fatalf("command %d differs between the nodes", b.Ordinal)
		}
	}
}

// Goal: every replica takes snapshots by itself, by the bytes it has applied.
func TestSnapshotsByBytes(t *testing.T) { simulate(t, testSnapshotsByBytes) }

func testSnapshotsByBytes(t *testing.T) {
	c := newCluster(t)
	for i := range c.cfgs {
		c.cfgs[i].SnapshotBytes = 1 << 20
	}
	if err := c.start(); err != nil {
		t.Fatal(err)
	}
	logs, ms := c.openAll()
	publish(t, testkit.NewStream(t), 4000, logs) // 2.2 MB
	for i, n := range c.nodes {
		until(t, "a snapshot on every node", func() bool {
			r, err := partsOf(n).host.NodeHost().GetLogReader(1)
			return err == nil && r.Snapshot().Index > 0
		})
		if ms[i].Count() == 0 {
			t.Errorf("node %d applied nothing", i+1)
		}
	}
}

// Goal: nodes with certificates of one CA form a cluster; one with those of another is
// not heard.
func TestMutualTLS(t *testing.T) { simulate(t, testMutualTLS) }

func testMutualTLS(t *testing.T) {
	c := newCluster(t)
	ours, strange := testkit.NewCA(t), testkit.NewCA(t)
	for i := range c.cfgs {
		ca := ours
		if i == 2 {
			ca = strange
		}
		c.cfgs[i].InsecureLoopback = false
		c.cfgs[i].CAFile, c.cfgs[i].CertFile, c.cfgs[i].KeyFile = ca.Issue(t)
	}
	if err := c.start(); err != nil {
		t.Fatal(err)
	}
	logs, ms := c.openAll()
	publish(t, testkit.NewStream(t), 100, logs[:2])
	until(t, "the two agree", func() bool { return ms[0].Hash() == ms[1].Hash() })
	if n := ms[2].Count(); n != 0 {
		t.Errorf("the stranger has %d commands", n)
	}
}
