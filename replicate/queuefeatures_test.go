package replicate

import (
	"bytes"
	"context"
	"fmt"
	"sync"
	"testing"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/test/enginetest"
)

// Goal: the state of every feature of queues is the same on all nodes, and what it was when another node leads. Method: the
// suite that the local engine passes, with all groups moved to another node in between; at each rest the snapshots of the three machines of
// each group are equal byte for byte. One node then starts anew, from snapshots and logs, and must agree too.

// member is Node under another name. A field named Node would hide the method, and the broker would follow the rules of earlier releases.
type member = Node

// tapped is an engine whose machines can be looked at.
type tapped struct {
	*member
	mu       sync.Mutex
	machines map[uint64]bourse.Machine
}

func (e *tapped) Open(ctx context.Context, shard uint64, m bourse.Machine) (bourse.Log, error) {
	e.mu.Lock()
	e.machines[shard] = m
	e.mu.Unlock()
	return e.member.Open(ctx, shard, m)
}

func (e *tapped) snapshot(t *testing.T, shard uint64) []byte {
	e.mu.Lock()
	m := e.machines[shard]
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

// featured is three brokers whose machines can be looked at.
type featured struct {
	*cluster
	t       *testing.T
	engines []*tapped
	brokers []*bourse.Broker
	shards  uint64
}

func (f *featured) open(ctx context.Context) {
	var wg sync.WaitGroup
	for i, n := range f.nodes {
		if f.brokers[i] != nil {
			continue
		}
		f.engines[i] = &tapped{member: n, machines: map[uint64]bourse.Machine{}}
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
func (f *featured) leads(node uint64) { f.gather(node, f.shards) }

// agree waits until the machines of each group are equal.
func (f *featured) agree(when string) {
	for shard := uint64(1); shard <= f.shards; shard++ {
		until(f.t, fmt.Sprintf("%s: the machines of shard %d are equal", when, shard), func() bool {
			first := f.engines[0].snapshot(f.t, shard)
			return first != nil && bytes.Equal(first, f.engines[1].snapshot(f.t, shard)) &&
				bytes.Equal(first, f.engines[2].snapshot(f.t, shard))
		})
	}
}

// restart closes a broker and its node, and starts them anew.
func (f *featured) restart(ctx context.Context, i int) {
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
	f := &featured{cluster: newCluster(t), t: t, engines: make([]*tapped, 3), brokers: make([]*bourse.Broker, 3)}
	if err := f.start(); err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithTimeout(context.Background(), 4*patience)
	defer cancel()
	f.open(ctx)
	defer together(len(f.brokers), func(i int) {
		if err := f.brokers[i].Close(); err != nil {
			t.Errorf("close broker %d: %v", i+1, err)
		}
	})
	f.shards = 1
	f.leads(1)
	f.shards = 2 // of the metadata group, and of the parking queue
	var all []bourse.Declaration
	for _, feature := range enginetest.Features() {
		for _, q := range feature.Queues {
			all = append(all, q)
			f.shards++
		}
	}
	if err := f.brokers[0].Declare(ctx, all...); err != nil {
		t.Fatal(err)
	}
	until(t, "all nodes know the queues", func() bool {
		for _, b := range f.brokers {
			if b.Check(all...) != nil {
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
