package cluster

import (
	"context"
	"errors"
	"fmt"
	"reflect"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/direct"
	"github.com/boursemq/bourse/internal/logapi"
	"github.com/boursemq/bourse/internal/machine"
	"github.com/boursemq/bourse/internal/test/inspect"
	"github.com/boursemq/bourse/internal/test/testenv"
	"github.com/boursemq/bourse/internal/topology"
)

// Goal: no single command iterates over thousands of declarations on any replica of the metadata group. A replica that makes no drafts
// reaches the same state. Method: the replicas count the work that was done inside commands.

// drafted is three brokers, and a machine of the test that gets the log of the metadata group and nothing else.
type drafted struct {
	*interceptedCluster
	plain *mirror
}

func startDrafted(t *testing.T) (*drafted, *callers) {
	b, c := &drafted{interceptedCluster: &interceptedCluster{brokers: &brokers{cluster: newCluster(t)}}}, newCallers(t)
	c.ok(b.start())
	t.Cleanup(func() { b.closeAll(t) })
	b.plain = &mirror{m: machine.NewMachine(machine.RoleMetadata, topology.New(topology.Limits{}))}
	for i, n := range b.nodes {
		e := &inspectedEngine{member: n, machines: map[uint64]logapi.Machine{}}
		var use bourse.Engine = interceptedNode{e, b.interceptedCluster}
		if i == 0 {
			use = mirroredMetadata{interceptedNode{e, b.interceptedCluster}, b.plain}
		}
		broker, err := bourse.NewBroker(c.ctx, bourse.Options{Engine: use})
		c.ok(err)
		b.engines = append(b.engines, e)
		b.all = append(b.all, broker)
		c.all = append(c.all, broker)
	}
	for range c.all {
		c.declare(bourse.Queue{Name: c.q}) // all have joined
	}
	b.moveLeadersTo(1, 1)
	return b, c
}

type mirroredMetadata struct {
	interceptedNode
	to *mirror
}

func (e mirroredMetadata) Open(ctx context.Context, groupID uint64, m logapi.Machine) (logapi.Log, error) {
	if groupID == 1 {
		m = mirrored{direct.ReplicaOf(m), e.to}
	}
	return e.interceptedNode.Open(ctx, groupID, m)
}

// metadata calls look with a node's replica of the metadata group, once that replica is up to date.
func (b *drafted) metadata(c *callers, i int, look func(replica reflect.Value)) {
	l := partsOf(b.nodes[i]).groups.Hosted(1)
	c.ok(l.CatchUp(c.ctx))
	l.Replica().Lock()
	defer l.Replica().Unlock()
	m := l.Machine()
	if outer, ok := m.(mirrored); ok {
		m = outer.Replica
	}
	look(reflect.ValueOf(m).Elem())
}

// undrafted returns the most work that commands have done themselves on one replica.
func (b *drafted) undrafted(c *callers) (most int64) {
	for i := range b.nodes {
		b.metadata(c, i, func(s reflect.Value) {
			m := s.FieldByName("State").Elem().FieldByName("machine").Elem()
			most = max(most, m.FieldByName("undrafted").Int())
		})
	}
	return most
}

// agree compares the topologies of all replicas with that of the machine without drafts.
func (b *drafted) agree(c *callers) {
	c.Helper()
	for i, e := range b.engines {
		b.metadata(c, i, func(reflect.Value) {})
		m, err := machine.DecodeMachine(e.snapshot(c.T, 1), func(logapi.Ref) {})
		c.ok(err)
		b.plain.mu.Lock()
		want := b.plain.m.Topology
		b.plain.mu.Unlock()
		if string(m.Topology.AppendTo(nil)) != string(want.AppendTo(nil)) || m.Topology.Reroutes != want.Reroutes {
			c.Fatalf("node %d has another topology", i+1)
		}
	}
}

// bindings returns a topic exchange and so many bindings that the command takes several draft events.
func bindings(exchange, queue string) []bourse.Declaration {
	ds := []bourse.Declaration{bourse.Exchange{Name: exchange, Kind: bourse.Topic}}
	for i := range 1500 {
		ds = append(ds, bourse.Binding{Exchange: exchange, Queue: queue, Key: fmt.Sprintf("a.%0200d", i)})
	}
	return ds
}

// atStep calls f when the fourth step from now on is proposed. The command is decoded by then. The step is dropped if f says so.
func (b *drafted) atStep(f func() (drop bool)) {
	var steps atomic.Int64
	hook := func(_ uint64, cmd []byte) bool {
		n, ok := machine.DraftEventOf(cmd)
		return ok && n.Verb == machine.DraftStep && steps.Add(1) == 4 && f()
	}
	b.drops.Store(&hook)
}

func TestLongDeclareIsDraftedEverywhere(t *testing.T) {
	testenv.NotQuick(t)
	simulate(t, testLongDeclareIsDraftedEverywhere)
}

func testLongDeclareIsDraftedEverywhere(t *testing.T) {
	b, c := startDrafted(t)
	ds, before := bindings(c.x, c.q), b.undrafted(c)
	c.is(c.next().Declare(c.ctx, ds[1:]...), bourse.ErrNoExchange)
	c.declare(append(ds, bourse.Queue{Name: c.r, Shards: 2})...)
	c.ok(inspect.Check(c.next(), ds...))
	b.agree(c)
	c.ok(c.next().Delete(c.ctx, ds[0]))
	changes, err := c.next().Reconcile(c.ctx, bourse.ReconcileOptions{}, ds...)
	c.equal("1501 <nil>", len(changes), err)
	changes, err = c.next().Reconcile(c.ctx, bourse.ReconcileOptions{Prune: true}, ds[:2]...)
	c.equal("1499 <nil>", len(changes), err)
	b.agree(c)

	// Instances that start together.
	errs := make([]error, 6)
	together(len(errs), func(i int) { errs[i] = b.at(i%3).Declare(c.ctx, bindings(fmt.Sprint(c.x, i%4), c.q)...) })
	c.ok(errors.Join(errs...))
	b.agree(c)
	c.equal("0", b.undrafted(c)-before)
}

func TestDraftBeginsAgainAfterAnUpdate(t *testing.T) { simulate(t, testDraftBeginsAgainAfterAnUpdate) }

func testDraftBeginsAgainAfterAnUpdate(t *testing.T) {
	b, c := startDrafted(t)
	before := b.undrafted(c)
	b.atStep(func() bool {
		c.ok(b.at(1).Update(c.ctx, bourse.Queue{Name: c.q, MaxRetries: 1}))
		return false
	})
	c.ok(b.at(0).Declare(c.ctx, bindings(c.x, c.q)...))
	c.ok(inspect.Check(b.at(2), bourse.Queue{Name: c.q, MaxRetries: 1}))
	b.agree(c)
	c.equal("0", b.undrafted(c)-before)
}

// A draft that is left unfinished must not keep others from declaring.
func TestUnfinishedDraftEnds(t *testing.T) { simulate(t, testUnfinishedDraftEnds) }

func testUnfinishedDraftEnds(t *testing.T) {
	b, c := startDrafted(t)
	ds := bindings(c.x, c.q)

	// The caller gives up.
	ctx, cancel := context.WithCancel(c.ctx)
	defer cancel()
	b.atStep(func() bool { cancel(); return false })
	err := b.at(0).Declare(ctx, ds...)
	c.is(err, context.Canceled)
	c.equal("true false", errors.Is(err, bourse.ErrNoQuorum), errors.Is(err, bourse.ErrUnknownOutcome))
	c.ok(b.at(0).Declare(c.ctx, bourse.Exchange{Name: "first"}))
	c.is(inspect.Check(b.at(1), ds[0]), bourse.ErrNoExchange)

	// The proposer falls silent. Others wait, until the time for that is over.
	silent, goOn := make(chan struct{}), make(chan struct{})
	b.atStep(func() bool { close(silent); <-goOn; return true })
	var calls sync.WaitGroup
	resume := sync.OnceFunc(func() { close(goOn); calls.Wait() })
	defer resume()
	calls.Go(func() { err = b.at(0).Declare(c.ctx, ds...) })
	select {
	case <-silent:
	case <-c.ctx.Done():
		t.Fatal("the call has taken no steps")
	}
	b.metadata(c, 1, func(reflect.Value) {})
	c.is(b.at(1).Declare(c.shortContext(), bourse.Exchange{Name: "early"}), context.DeadlineExceeded)
	c.is(inspect.Check(b.at(1), bourse.Exchange{Name: "early"}), bourse.ErrNoExchange)
	passes(5 * time.Second)
	c.ok(b.at(1).Declare(c.ctx, bourse.Exchange{Name: "late"}))

	// Its step is lost, and the command does the work itself.
	resume()
	c.ok(err)
	c.ok(inspect.Check(b.at(2), ds...))
	b.agree(c)

	// A chunk is lost, so the command is not the one of the draft.
	hook := func(_ uint64, cmd []byte) bool {
		n, _ := machine.DraftEventOf(cmd)
		return n.Verb == machine.DraftChunk
	}
	b.drops.Store(&hook)
	c.ok(b.at(0).Declare(c.ctx, bindings("short", c.q)...))
	c.ok(b.at(0).Declare(c.ctx, bourse.Exchange{Name: "next"}))

	// A node closes in the middle of a draft.
	b.atStep(func() bool {
		b.metadata(c, 2, func(reflect.Value) {})
		b.close(t, 2)
		return false
	})
	c.ok(b.at(0).Declare(c.ctx, bindings(c.r, c.q)...))
}

// A log can have a draft without an end. The node that replays it must not wait for that again.
func TestReplayBringsNoDraftBack(t *testing.T) { simulate(t, testReplayBringsNoDraftBack) }

func testReplayBringsNoDraftBack(t *testing.T) {
	b, c := startDrafted(t)
	hook := func(_ uint64, cmd []byte) bool {
		n, ok := machine.DraftEventOf(cmd)
		return ok && n.Verb != machine.DraftBegin
	}
	b.drops.Store(&hook)
	c.ok(b.at(0).Declare(c.ctx, bindings(c.x, c.q)...))
	passes(5 * time.Second)
	c.ok(b.at(0).Declare(c.ctx, bourse.Exchange{Name: "later"}))

	b.close(t, 2)
	b.nodes[2] = nil
	c.ok(b.start())
	var err error
	b.all[2], err = bourse.NewBroker(c.ctx, bourse.Options{Engine: b.nodes[2]})
	c.ok(err)
	c.ok(inspect.Check(b.at(2), bourse.Exchange{Name: "later"}))
	c.ok(b.at(2).Declare(c.shortContext(), bourse.Exchange{Name: "again"}))
}
