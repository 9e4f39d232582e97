package cluster

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/logapi"
	"github.com/boursemq/bourse/internal/machine"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/test/inspect"
	"github.com/boursemq/bourse/replicate"
	"github.com/boursemq/bourse/replicate/internal/group"
	"github.com/boursemq/bourse/replicate/internal/timing"
)

// Goal: what concerns several Raft groups, or all nodes, happens once and is seen everywhere. Method: three brokers, whose commands a test
// can drop, and whose replicas it can hold up.

// interceptedCluster is three brokers whose commands a test can inspect and drop.
type interceptedCluster struct {
	*brokers
	engines []*inspectedEngine
	drops   atomic.Pointer[func(node uint64, cmd []byte) bool]
}

type interceptedNode struct {
	*inspectedEngine
	of *interceptedCluster
}

type interceptedLog struct {
	*group.Log
	of   *interceptedCluster
	node uint64
}

var errDropped = errors.New("dropped by the test")

func (n interceptedNode) Open(ctx context.Context, groupID uint64, m logapi.Machine) (logapi.Log, error) {
	l, err := n.inspectedEngine.Open(ctx, groupID, m)
	if err != nil {
		return nil, err
	}
	return interceptedLog{l.(*group.Log), n.of, n.Node()}, nil
}

// encoded is a proposal whose command was looked at.
type encoded struct {
	logapi.Proposal
	cmd []byte
}

func (p encoded) AppendTo(dst []byte) []byte { return append(dst, p.cmd...) }

func (l interceptedLog) Propose(p logapi.Proposal) error {
	cmd := p.AppendTo(nil)
	if drops := l.of.drops.Load(); drops != nil && (*drops)(l.node, cmd) {
		return errDropped
	}
	return l.Log.Propose(encoded{p, cmd})
}

func startMeddled(t *testing.T) (*interceptedCluster, *callers) { return startMeddledWith(t, nil) }

// startMeddledWith lets prepare change the settings of each node, unless it is nil.
func startMeddledWith(t *testing.T, prepare func(*replicate.Config)) (*interceptedCluster, *callers) {
	b := &interceptedCluster{brokers: &brokers{cluster: newCluster(t)}}
	b.prepare = prepare
	c := newCallers(t)
	c.ok(b.start())
	t.Cleanup(func() { b.closeAll(t) })
	for _, n := range b.nodes {
		e := &inspectedEngine{member: n, machines: map[uint64]logapi.Machine{}}
		broker, err := bourse.NewBroker(c.ctx, bourse.Options{Engine: interceptedNode{e, b}})
		c.ok(err)
		b.engines = append(b.engines, e)
		b.all = append(b.all, broker)
		c.all = append(c.all, broker)
	}
	return b, c
}

// interrupt drops all commands of a kind. tried reports whether a node has proposed one.
func (b *interceptedCluster) interrupt(kind model.CommandKind) (tried func(node uint64) bool) {
	var nodes [4]atomic.Bool
	drops := func(node uint64, cmd []byte) bool {
		if model.CommandKind(cmd[0]) == kind {
			nodes[node].Store(true)
		}
		return model.CommandKind(cmd[0]) == kind
	}
	b.drops.Store(&drops)
	return func(node uint64) bool { return nodes[node].Load() }
}

// eachLeads makes each node the leader in turn, until that node has proposed the dropped command. Then it stops dropping commands.
func (b *interceptedCluster) eachLeads(groups uint64, tried func(uint64) bool) {
	for node := uint64(1); node <= 3; node++ {
		until(b.tb, "the next leader has sent it too", func() bool { b.moveLeadersTo(node, groups); return tried(node) })
	}
	b.drops.Store(nil)
}

// forgets waits until a queue has got a message and its group has no receipts.
func (b *interceptedCluster) forgets(c *callers, queue string) {
	for i, e := range b.engines {
		until(c, "the receipts are gone", func() bool {
			s, _ := inspect.QueueStats(c, b.at(i), queue)
			m, err := machine.DecodeMachine(e.snapshot(c.T, s.Shard), func(logapi.Ref) {})
			return err == nil && s.Enqueued > 0 && len(m.Receipts(model.Receipt{}, 1)) == 0
		})
	}
}

func TestDeadLetterAndReplayArriveOnce(t *testing.T) { simulate(t, testDeadLetterAndReplayArriveOnce) }

func testDeadLetterAndReplayArriveOnce(t *testing.T) {
	b, c := startMeddled(t)
	c.declareWithDeadLetters(bourse.Queue{Dedup: bourse.Dedup{UntilDone: true}}) // the copy of an interrupted replay is no duplicate
	c.put(to(c.q), "a")
	tried := b.interrupt(model.CmdForwarded)
	c.ok(c.get(c.q).Reject("bad"))
	b.eachLeads(3, tried)
	b.forgets(c, c.r)

	b.interrupt(model.CmdChange)
	for range 2 {
		_, err := c.next().Replay(c.ctx, c.r, bourse.ReplayOptions{})
		c.is(err, bourse.ErrUnknownOutcome)
	}
	b.drops.Store(nil)
	done, err := c.next().Replay(c.ctx, c.r, bourse.ReplayOptions{})
	c.equal("1 <nil>", done.Moved, err)
	c.drain(c.q, "a")
	c.drain(c.r, "")
	b.forgets(c, c.q)
}

func TestFullTargetInAnotherGroup(t *testing.T) { simulate(t, testFullTargetInAnotherGroup) }

// The source has a target in its own group and two in others, one of which is full. Each node leads in turn, and sends the copies again.
func testFullTargetInAnotherGroup(t *testing.T) {
	b, c := startMeddled(t)
	c.declare(bourse.Exchange{Name: "x", Kind: bourse.Fanout}, bourse.Queue{Name: "full", MaxMessages: 1},
		bourse.Queue{Name: "source", AtomicSet: "s", TTL: bourse.NoWait, DeadLetter: bourse.DeadLetter{Exchange: "x"}},
		bourse.Queue{Name: "near", AtomicSet: "s"}, bourse.Queue{Name: "far"}, bourse.Binding{Exchange: "x", Queue: "full"},
		bourse.Binding{Exchange: "x", Queue: "near"}, bourse.Binding{Exchange: "x", Queue: "far"})
	c.put(to("source"), "a b c")
	groups := map[uint64]bool{}
	for queue, n := range map[string]int{"full": 1, "near": 3, "far": 3} {
		groups[c.awaitStats(queue, ready(n)).Shard] = true
	}
	c.equal("3", len(groups))
	b.eachLeads(4, b.interrupt(model.CmdTransfer))
	for _, at := range []*callers{c.restored(c.backup(c.next())), c} {
		at.awaitStats("source", func(s bourse.QueueStats) bool { return s.Dying == 2 })
		at.ok(at.next().Update(at.ctx, bourse.Queue{Name: "full"}))
		at.awaitStats("source", func(s bourse.QueueStats) bool { return s.Dying == 0 })
		at.drain("near", "a b c")
		at.drain("far", "a b c")
		at.equal("3", len(at.idsIn("full")))
	}
	b.forgets(c, "far")
}

func TestLoopOfFullQueuesInTwoGroups(t *testing.T) { simulate(t, testLoopOfFullQueuesInTwoGroups) }

// Each queue is full of a dying message that waits for the other queue.
func testLoopOfFullQueuesInTwoGroups(t *testing.T) {
	_, c := startMeddled(t)
	c.declare(bourse.Queue{Name: "left", MaxMessages: 1, DeadLetter: bourse.DeadLetter{RoutingKey: "right"}},
		bourse.Queue{Name: "right", MaxMessages: 1, TTL: time.Second, DeadLetter: bourse.DeadLetter{RoutingKey: "left"}})
	c.put(to("left"), "a")
	c.put(to("right"), "b")
	dying := func(s bourse.QueueStats) bool { return s.Dying == 1 }
	c.ok(c.get("left").Reject(""))
	c.equal("false", c.awaitStats("left", dying).Shard == c.awaitStats("right", dying).Shard)

	time.Sleep(time.Minute) // in virtual time
	s := c.subscribe("left", 1)
	c.ok(c.take(s, "b").Ack())
	c.ok(c.take(s, "a").Ack())
}

func TestParkingQueueHasALimit(t *testing.T) { simulate(t, testParkingQueueHasALimit) }

func testParkingQueueHasALimit(t *testing.T) {
	b, c := startMeddled(t)
	c.declare(bourse.Queue{Name: c.q, TTL: bourse.NoWait, DeadLetter: bourse.DeadLetter{Exchange: "missing"}})
	c.ok(c.next().Update(c.ctx, bourse.Queue{Name: bourse.ParkingQueue, MaxMessages: 2, Overflow: bourse.DropHead, TTL: time.Hour}))
	c.put(to(c.q), "a b c")
	s := c.awaitStats(bourse.ParkingQueue, func(s bourse.QueueStats) bool { return s.Discarded == 1 })
	for _, group := range []uint64{1, s.Shard} {
		_, err := machine.DecodeMachine(b.engines[0].snapshot(t, group), func(logapi.Ref) {})
		c.ok(err)
	}
	r := c.restored(c.backup(c.next()))
	r.put(to(c.q), "d")
	r.awaitStats(bourse.ParkingQueue, func(s bourse.QueueStats) bool { return s.Discarded == 2 })
	r.drain(bourse.ParkingQueue, "c d")
}

func TestScheduleRunArrivesOnce(t *testing.T) { simulate(t, testScheduleRunArrivesOnce) }

func testScheduleRunArrivesOnce(t *testing.T) {
	b, c := startMeddled(t)
	s := bourse.Schedule{Name: "s", Every: time.Second, CatchUp: bourse.CatchUpAll, Message: to(c.q)}
	c.declare(bourse.Queue{Name: c.q}, s)
	c.awaitStats(c.q, ready(1))
	b.eachLeads(1, b.interrupt(model.CmdScheduleRun))
	c.ok(c.next().Delete(c.ctx, s))
	b.forgets(c, c.q)
	seen := map[string]bool{}
	for m, err := range c.next().Browse(c.ctx, c.q, bourse.BrowseOptions{}) {
		c.ok(err)
		c.equal("false", seen[m.ID])
		seen[m.ID] = true
	}
}

// blockApply keeps a node's replica of a group from applying entries, while node 1 leads all groups. It first waits until the node knows
// the leader and has caught up. Otherwise the node's next publish would wait for the metadata group, as after any election.
func (b *brokers) blockApply(i int, groupID uint64) (goOn func()) {
	b.moveLeadersTo(1, uint64(len(partsOf(b.nodes[0]).groups.AllHosted())))
	l := partsOf(b.nodes[i]).groups.Hosted(groupID)
	ctx, cancel := context.WithTimeout(context.Background(), hangTimeout)
	defer cancel()
	until(b.tb, "the node has caught up with the leader", func() bool {
		leader, term, known, _ := partsOf(b.nodes[i]).host.LeaderOf(groupID)
		told, _ := controlsOf(b.nodes[i]).elected.Load(groupID)
		heard := known && told == [2]uint64{term, leader}
		return heard && l.CatchUp(ctx) == nil && !l.Behind()
	})
	l.Replica().Lock()
	return sync.OnceFunc(l.Replica().Unlock)
}

// shortContext returns a context with a short timeout, for a call that must not succeed.
func (c *callers) shortContext() context.Context {
	ctx, cancel := context.WithTimeout(c.ctx, 300*time.Millisecond)
	c.Cleanup(cancel)
	return ctx
}

func TestNodeThatLagsSaysNothingStale(t *testing.T) { simulate(t, testNodeThatLagsSaysNothingStale) }

func testNodeThatLagsSaysNothingStale(t *testing.T) {
	b := startBrokers(t)
	c := newCallers(t, b.at(0), b.at(1), b.at(2))
	c.declare(bourse.Exchange{Name: c.x, Kind: bourse.Fanout}, bourse.Queue{Name: c.r}, bourse.Queue{Name: c.q},
		bourse.Binding{Exchange: c.x, Queue: c.r})
	c.put(bourse.Message{Exchange: c.x}, "a b c") // all have joined

	goOn := b.blockApply(2, 4) // q; another goroutine of Dragonboat applies the metadata group
	defer goOn()
	c.ok(b.at(0).Publish(c.ctx, bourse.Message{RoutingKey: c.q, ID: "new"}))
	_, err := inspect.Find(c.shortContext(), b.at(2), c.q, "new")
	c.is(err, context.DeadlineExceeded)
	goOn()

	goOn = b.blockApply(2, 1)
	defer goOn()
	c.ok(b.at(0).Declare(c.ctx, bourse.Exchange{Name: "missed"}))
	binding := bourse.Binding{Exchange: c.x, Queue: c.q}
	c.is(b.at(0).Declare(c.shortContext(), binding), context.DeadlineExceeded)
	// The node's computer was suspended for a lease, so the others may not have waited for it.
	controlsOf(b.nodes[2]).slept.Store(int64(timing.MinLease))
	partsOf(b.nodes[2]).suspends.At(timing.MinLease)
	c.is(b.at(2).Publish(c.shortContext(), bourse.Message{Exchange: c.x}), context.DeadlineExceeded)
	goOn()
	c.declare(binding)
	c.put(bourse.Message{Exchange: c.x}, "d e f")
	c.all = c.all[:2]
	c.drain(c.q, "new d e f")
}

// A large Declare keeps a replica of the metadata group busy for a second, if that replica has missed the draft.
func TestBusyMetadataGroupHoldsUpNoQueue(t *testing.T) {
	simulate(t, testBusyMetadataGroupHoldsUpNoQueue)
}

func testBusyMetadataGroupHoldsUpNoQueue(t *testing.T) {
	b := startBrokers(t)
	c := newCallers(t, b.at(2))
	var queues []string
	for i := range 6 {
		queues = append(queues, fmt.Sprint(c.q, i))
		c.declare(bourse.Queue{Name: queues[i]})
		c.drain(queues[i], "")
	}
	defer b.blockApply(2, 1)()
	c.ok(b.at(0).Declare(c.ctx, bourse.Exchange{Name: c.x}))
	for _, queue := range queues {
		s := c.subscribe(queue, 1)
		c.put(to(queue), "a")
		c.ok(c.take(s, "a").AckSync(c.ctx))
	}
}

func TestReplicaThatLagsHoldsUpOnlyItsNode(t *testing.T) {
	simulate(t, testReplicaThatLagsHoldsUpOnlyItsNode)
}

func testReplicaThatLagsHoldsUpOnlyItsNode(t *testing.T) {
	b := startBrokers(t)
	c := newCallers(t, b.at(0), b.at(1), b.at(2))
	c.declare(bourse.Exchange{Name: c.x}, bourse.Queue{Name: c.q}, bourse.Queue{Name: c.r, AtomicSet: "set"},
		bourse.Binding{Exchange: c.x, Queue: c.q})
	c.put(bourse.Message{Exchange: c.x}, "a b c")
	goOn := b.blockApply(2, 4) // another goroutine of Dragonboat applies the metadata group and q
	defer goOn()
	bound := make(chan error, 1)
	go func() {
		bound <- b.at(0).Declare(c.ctx, bourse.Queue{Name: c.x, AtomicSet: "set"}, bourse.Binding{Exchange: c.x, Queue: c.x})
	}()
	until(t, "Declare returns", func() bool { return len(bound) > 0 })
	c.ok(<-bound)
	c.is(b.at(2).Publish(c.shortContext(), bourse.Message{Exchange: c.x}), context.DeadlineExceeded)
}

func TestQueuesFollowTheirSession(t *testing.T) { simulate(t, testQueuesFollowTheirSession) }

func testQueuesFollowTheirSession(t *testing.T) {
	b := startGroups(t, 1)
	owner, c := newCallers(t, b.at(2)), newCallers(t, b.at(0), b.at(1))
	own, shared := bourse.Queue{Name: c.q, Transient: true, Exclusive: true}, bourse.Queue{Name: c.r, Transient: true, AutoDelete: true}
	c.is(c.next().Declare(c.ctx, bourse.Queue{Name: c.q, Transient: true}), bourse.ErrInvalid)
	owner.declare(own, shared, bourse.Exchange{Name: c.x}, bourse.Queue{Name: c.x, SingleActiveConsumer: true})
	owner.subscribe(c.r, 1)
	active, standby := owner.subscribe(c.x, 1), c.subscribe(c.x, 1)
	c.put(to(c.x), "a")
	epoch := owner.take(active, "a").Epoch()
	c.put(to(c.q), "a b")
	b.moveLeadersTo(1, 3)
	b.moveLeadersTo(2, 3)
	c.refuses(c.q, bourse.ErrLocked)
	c.is(c.next().Delete(c.ctx, own), bourse.ErrLocked)
	owner.equal("a", owner.get(c.q).ID)

	gone := b.drop(2)
	defer func() { b.closeAll(t); gone() }()
	bound := make(chan error, 1)
	go func() { bound <- b.at(0).Declare(c.ctx, bourse.Binding{Exchange: c.x, Queue: c.x}) }()
	until(t, "both queues are gone", func() bool {
		return errors.Is(inspect.Check(b.at(0), own), bourse.ErrNotFound) && errors.Is(inspect.Check(b.at(0), shared), bourse.ErrNotFound)
	})
	c.ok(<-bound)
	d := c.take(standby, "a")
	c.equal("true 1", d.Epoch() > epoch, d.Failures)
	c.all = c.all[:1]
	c.declare(own)
	c.drain(c.q, "")
}

func TestManyQueuesShareGroups(t *testing.T) { simulate(t, testManyQueuesShareGroups) }

func testManyQueuesShareGroups(t *testing.T) {
	b := startGroups(t, 2)
	c := newCallers(t, b.at(0), b.at(1), b.at(2))
	ds := []bourse.Declaration{bourse.Exchange{Name: c.x, Kind: bourse.Fanout}}
	for i := range 600 {
		ds = append(ds, bourse.Queue{Name: fmt.Sprint(i)}, bourse.Binding{Exchange: c.x, Queue: fmt.Sprint(i)})
	}
	c.declare(ds...)
	c.put(bourse.Message{Exchange: c.x}, "a")
	c.find("0", "a")
	for _, n := range b.nodes {
		c.equal("4", len(partsOf(n).groups.AllHosted()))
		for _, l := range partsOf(n).groups.AllHosted() {
			c.equal("true", l.Replica().Bodies().Len() <= 1)
		}
	}
	snapshotAll(t, b)
	c.ok(c.next().Delete(c.ctx, bourse.Queue{Name: "0"}))
	b.closeAll(t)
	clear(b.nodes)
	b = b.startBrokers(t, func(*replicate.Node) {})
	copy(c.all, b.all)
	c.refuses("0", bourse.ErrNotFound)
	c.drain("598", "a")
	c.drain("599", "a")
	until(t, "7 is by far the busiest queue", func() bool {
		c.put(to("7"), "a b c")
		top := inspect.Stats(c, c.next()).Cluster.Busiest
		return len(top) > 0 && top[0].Name == "7" && (len(top) == 1 || top[0].Load > 10*top[1].Load)
	})
}
