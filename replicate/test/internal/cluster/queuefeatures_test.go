package cluster

import (
	"bytes"
	"context"
	"fmt"
	"sync"
	"testing"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/logapi"
	"github.com/boursemq/bourse/internal/test/enginetest"
	"github.com/boursemq/bourse/internal/test/inspect"
	"github.com/boursemq/bourse/replicate"
)

// Goal: every feature of queues has the same state on all nodes, and keeps it when another node becomes the leader. Method: the suite that
// the local engine passes, with all leaders moved to another node between its steps. After each step, the snapshots of a group's three
// machines must be equal byte for byte. One node then restarts from its snapshots and logs, and must agree too.

// member is Node under another name. A field named Node would hide the method, which these tests call.
type member = replicate.Node

// inspectedEngine is an engine whose machines can be looked at.
type inspectedEngine struct {
	*member
	mu       sync.Mutex
	machines map[uint64]logapi.Machine
}

func (e *inspectedEngine) Open(ctx context.Context, groupID uint64, m logapi.Machine) (logapi.Log, error) {
	e.mu.Lock()
	e.machines[groupID] = m
	e.mu.Unlock()
	return e.member.Open(ctx, groupID, m)
}

func (e *inspectedEngine) snapshot(t *testing.T, groupID uint64) []byte {
	e.mu.Lock()
	m := e.machines[groupID]
	e.mu.Unlock()
	if m == nil {
		return nil
	}
	w, err := m.Snapshot()
	if err != nil {
		t.Fatal(err)
	}
	var b bytes.Buffer
	if _, err := w.WriteTo(&b); err != nil {
		t.Fatal(err)
	}
	return b.Bytes()
}

// inspectedCluster is three brokers whose machines can be looked at.
type inspectedCluster struct {
	*cluster
	t       *testing.T
	engines []*inspectedEngine
	brokers []*bourse.Broker
	groups  uint64
}

func (f *inspectedCluster) open(ctx context.Context) {
	var wg sync.WaitGroup
	for i, n := range f.nodes {
		if f.brokers[i] != nil {
			continue
		}
		f.engines[i] = &inspectedEngine{member: n, machines: map[uint64]logapi.Machine{}}
		wg.Go(func() { // ends when the broker is open
			var err error
			f.brokers[i], err = bourse.NewBroker(ctx, bourse.Options{Engine: f.engines[i]})
			if err != nil {
				f.t.Errorf("open broker %d: %v", i+1, err)
			}
		})
	}
	wg.Wait()
	if f.t.Failed() {
		f.t.FailNow()
	}
}

// leads makes a node lead all groups.
func (f *inspectedCluster) leads(node uint64) { f.moveLeadersTo(node, f.groups) }

// agree waits until the machines of each group are equal.
func (f *inspectedCluster) agree(when string) {
	for groupID := uint64(1); groupID <= f.groups; groupID++ {
		until(f.t, fmt.Sprintf("%s: the machines of group %d are equal", when, groupID), func() bool {
			first := f.engines[0].snapshot(f.t, groupID)
			return first != nil && bytes.Equal(first, f.engines[1].snapshot(f.t, groupID)) &&
				bytes.Equal(first, f.engines[2].snapshot(f.t, groupID))
		})
	}
}

// restart closes a broker and its node, and starts them anew.
func (f *inspectedCluster) restart(ctx context.Context, i int) {
	if err := f.brokers[i].Close(); err != nil {
		f.t.Fatal(err)
	}
	f.brokers[i] = nil
	f.nodes[i] = nil
	if err := f.start(); err != nil {
		f.t.Fatal(err)
	}
	f.open(ctx)
}

func TestBrokerFeatures(t *testing.T) { simulate(t, testBrokerFeatures) }

func testBrokerFeatures(t *testing.T) {
	f := &inspectedCluster{cluster: newCluster(t), t: t, engines: make([]*inspectedEngine, 3), brokers: make([]*bourse.Broker, 3)}
	for i := range f.cfgs {
		f.cfgs[i].Groups = replicate.MaxGroups // one for each queue
	}
	if err := f.start(); err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithTimeout(context.Background(), 4*hangTimeout)
	defer cancel()
	f.open(ctx)
	defer together(len(f.brokers), func(i int) {
		if err := f.brokers[i].Close(); err != nil {
			t.Errorf("close broker %d: %v", i+1, err)
		}
	})
	f.groups = 1
	f.leads(1)
	f.groups = 2 // of the metadata group, and of the parking queue
	var all []bourse.Declaration
	for _, feature := range enginetest.Features() {
		for _, q := range feature.Queues {
			all = append(all, q)
			f.groups++
		}
	}
	if err := f.brokers[0].Declare(ctx, all...); err != nil {
		t.Fatal(err)
	}
	until(t, "all nodes know the queues", func() bool {
		for _, b := range f.brokers {
			if inspect.Check(b, all...) != nil {
				return false
			}
		}
		return true
	})
	f.leads(1)
	for _, feature := range enginetest.Features() {
		if err := feature.Fill(ctx, f.brokers[0]); err != nil {
			t.Fatalf("%s: %v", feature.Name, err)
		}
	}
	f.agree("filled")

	f.leads(2)
	f.agree("under another leader")
	for _, feature := range enginetest.Features() {
		if err := feature.Verify(ctx, f.brokers[1]); err != nil {
			t.Errorf("%s: %v", feature.Name, err)
		}
	}
	f.agree("verified")

	f.restart(ctx, 2)
	f.agree("with a node that has started anew")
}
