package cluster

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/replicate"
	"github.com/boursemq/bourse/replicate/internal/seam"
	"github.com/boursemq/bourse/replicate/internal/test/testkit"
)

// This file has the states of TestEveryCallTellsTheTruthInEveryState, and the data that the calls find.

// nodeState is a state of the node that gets the calls, and what the oracle allows in it. With the zero value all answers must be those of
// one process.
type nodeState struct {
	name  string
	enter func(*stage) // must call stage.change once
	proxy bool         // each queue has one replica, on another node
	rare  bool         // it resembles another state, so Close and Shutdown are tried only with -long

	starts        bool    // the node restarts, so it has no subscriptions from before
	missesChanges bool    // the other nodes change the queues without it
	waits         bool    // calls may wait until their contexts end
	noQuorum      bool    // nothing can be confirmed
	ends          bool    // the broker and its subscriptions end
	requeues      bool    // the other nodes may requeue its deliveries, with a failure
	mayBeStale    bool    // statistics and health may say that they lack something
	mustBeStale   bool    // they must say so
	names         []error // the errors that name the state
}

const (
	// longTimeout is for calls that must not wait in vain.
	longTimeout = 30 * time.Second
	// briefTimeout ends before the lease of a node that has just lost its quorum, and after a proxy has given up on its hosts.
	briefTimeout = 3 * time.Second
	// pastLease is long enough for the other nodes to end the session of a node, and to requeue its deliveries.
	pastLease = 15 * time.Second
)

func (s *nodeState) timeout() time.Duration {
	if s.waits {
		return briefTimeout
	}
	return longTimeout
}

var (
	namesOutage = []error{bourse.ErrNoQuorum}
	namesFailed = []error{bourse.ErrStorage}
	namesClosed = []error{bourse.ErrClosed, bourse.ErrUnknownDelivery} // the second is for a delivery of a closed subscription
)

var nodeStates = []nodeState{
	{name: "starting beside healthy peers", starts: true, missesChanges: true, mayBeStale: true, enter: func(s *stage) {
		s.subject.stop()
		s.change()
		s.subject = s.run(s.subject.cfg)
	}},
	{
		name: "starting alone", starts: true, missesChanges: true, waits: true, noQuorum: true, mayBeStale: true, mustBeStale: true,
		names: namesOutage, enter: func(s *stage) {
			s.subject.stop()
			s.change()
			s.stopPeers(s.peers...)
			s.subject = s.run(s.subject.cfg)
			passes(time.Second) // in which it reads what it can of its directory
		},
	},
	{name: "catching up", missesChanges: true, mayBeStale: true, enter: func(s *stage) {
		s.leadElsewhere()
		deaf := &controlsOf(s.subject.node).deaf
		deaf.Store(true)
		s.change()
		passes(25 * s.base.RTT) // longer than an election timeout, and shorter than the lease
		time.AfterFunc(time.Second, func() { deaf.Store(false) })
	}},
	{name: "a proxy", proxy: true, enter: (*stage).change},
	{
		name: "a proxy whose host is down", proxy: true, waits: true, requeues: true, mayBeStale: true,
		names: namesOutage, enter: func(s *stage) {
			s.change()
			s.stopPeers(s.peers[1])
			passes(pastLease)
		},
	},
	{
		name: "cut off", missesChanges: true, waits: true, noQuorum: true, requeues: true, mayBeStale: true, mustBeStale: true,
		names: []error{bourse.ErrNoQuorum, bourse.ErrStaleDelivery}, enter: func(s *stage) {
			s.isolate(s.subject)
			passes(pastLease)
			s.change()
		},
	},
	{
		name: "cut off, and has no replica of the queue", proxy: true, rare: true, missesChanges: true, waits: true, noQuorum: true,
		requeues: true, mayBeStale: true, mustBeStale: true, names: []error{bourse.ErrNoQuorum, bourse.ErrStaleDelivery},
		enter: func(s *stage) {
			s.isolate(s.subject)
			passes(pastLease)
			s.change()
		},
	},
	{
		name: "a proxy that is being cut off", proxy: true, waits: true, noQuorum: true, requeues: true, mayBeStale: true,
		names: namesOutage, enter: func(s *stage) {
			s.change()
			s.isolate(s.subject)
		},
	},
	{
		name: "a proxy whose host is being cut off", proxy: true, rare: true, waits: true, requeues: true, mayBeStale: true,
		names: namesOutage, enter: func(s *stage) {
			s.change()
			s.leadAt(s.peers[0], func(groupID uint64) bool { return groupID <= 2 })
			s.isolate(s.peers[1])
		},
	},
	{name: "one link is down, to the leader of the queue", enter: func(s *stage) { s.breakLinkTo(s.peers[1]) }},
	{name: "one link is down, to the metadata leader", rare: true, enter: func(s *stage) { s.breakLinkTo(s.peers[0]) }},
	{name: "one link is down, to the host", proxy: true, rare: true, enter: func(s *stage) { s.breakLinkTo(s.peers[1]) }},
	{name: "losing its quorum", waits: true, noQuorum: true, mayBeStale: true, names: namesOutage, enter: func(s *stage) {
		s.change()
		s.isolate(s.peers...)
	}},
	{name: "without a quorum", waits: true, noQuorum: true, mayBeStale: true, mustBeStale: true, names: namesOutage, enter: func(s *stage) {
		s.change()
		s.stopPeers(s.peers...)
		passes(pastLease)
	}},
	{
		name: "failed", noQuorum: true, ends: true, requeues: true, mayBeStale: true, mustBeStale: true,
		names: namesFailed, enter: func(s *stage) {
			s.change()
			s.fail()
			passes(time.Millisecond)
		},
	},
	{
		name: "failing while calls wait", noQuorum: true, ends: true, requeues: true, mayBeStale: true,
		names: namesFailed, enter: func(s *stage) {
			s.change()
			s.isolate(s.subject)
			time.AfterFunc(time.Second, s.fail)
		},
	},
	{name: "shutting down", ends: true, mayBeStale: true, names: namesClosed, enter: func(s *stage) {
		s.change()
		s.keepBusy(2 * time.Second)
		s.meanwhile(0, func(b *bourse.Broker) error { return b.Shutdown(context.Background()) })
		passes(time.Millisecond)
	}},
	{
		name: "closing while calls wait", noQuorum: true, ends: true, requeues: true, mayBeStale: true,
		names: slices.Concat(namesClosed, namesOutage, []error{bourse.ErrUnknownOutcome}), enter: func(s *stage) {
			s.change()
			s.isolate(s.subject)
			s.meanwhile(time.Second, (*bourse.Broker).Close)
		},
	},
	{name: "closed", ends: true, mayBeStale: true, names: namesClosed, enter: func(s *stage) {
		s.change()
		s.subject.stop()
	}},
}

// stage is a cluster of three, each node with an IP address of its own.
type stage struct {
	*cluster
	t       *testing.T
	cells   []*cell
	subject *instance   // gets the calls
	peers   []*instance // if the subject is a proxy, the last one is its host
	stopped []*instance // those of peers that are down
}

func newStage(t *testing.T, state *nodeState, cells []*cell) *stage {
	s := &stage{cluster: newJoinCluster(t, 3, 3), t: t, cells: cells}
	for i := range s.base.Join {
		s.base.Join[i] = fmt.Sprintf("127.0.0.%d:7000", i+1)
	}
	s.prepare = func(cfg *replicate.Config) { seamsIn(cfg).Dial = testkit.NetworkOf(t).Host(ipOf(*cfg)).Dial }
	s.base.OnFailure = func(error) {}
	s.base.KeepLeaders = true
	s.base.Groups = 1
	s.base.Replicas = 3
	if state.proxy {
		s.base.Replicas = 1
	}
	all := s.launch()
	s.ok(all[0].broker.PauseMoves(ctxOf(t), true))
	fillEarly(t, all[0].broker, cells)
	if state.proxy {
		hosts, proxies := hostsAndProxies(all, s.nodesOf(all[0], changedQueue))
		all = slices.Concat(proxies, hosts)
	}
	s.subject = all[0]
	s.peers = all[1:]
	if !state.starts {
		subscribeAll(t, s.subject.broker, cells)
	}
	return s
}

func ipOf(cfg replicate.Config) netip.Addr { return netip.MustParseAddrPort(cfg.Listen).Addr() }

// change makes the late changes through another node. A subject that takes part gets a moment to apply them.
func (s *stage) change() {
	fillLate(s.t, s.peers[0].broker, s.cells)
	passes(s.base.RTT)
}

func (s *stage) isolate(some ...*instance) {
	for _, in := range some {
		for _, other := range s.instances {
			if other != in {
				s.cut(in, other)
			}
		}
	}
}

func (s *stage) cut(a, b *instance) {
	network := testkit.NetworkOf(s.t)
	network.Cut(ipOf(a.cfg), ipOf(b.cfg))
	network.Cut(ipOf(b.cfg), ipOf(a.cfg))
}

// breakLinkTo cuts the subject from one peer, while the first peer leads the metadata group and the second all others.
func (s *stage) breakLinkTo(peer *instance) {
	s.leadAt(s.peers[0], func(groupID uint64) bool { return groupID == 1 })
	s.leadAt(s.peers[1], func(groupID uint64) bool { return groupID != 1 })
	s.cut(s.subject, peer)
	passes(pastLease)
	s.change()
	passes(s.base.RTT) // for the longer way
}

// leadAt makes an instance lead those of its groups that are chosen.
func (s *stage) leadAt(in *instance, chosen func(groupID uint64) bool) {
	for _, l := range partsOf(in.node).groups.AllHosted() {
		until(s.t, "the leader has moved", func() bool {
			if !chosen(l.ID()) || in.node.Leader(l.ID()) == in.node.Node() {
				return true
			}
			_ = partsOf(in.node).host.TransferTo(l.ID(), in.node.Node()) // a follower passes the request on
			passes(3 * s.base.RTT)
			return false
		})
	}
}

func (s *stage) stopPeers(some ...*instance) {
	together(len(some), func(i int) { some[i].stop() })
	s.stopped = slices.Clone(some)
}

func (s *stage) fail() { seam.Fail(s.subject.node, errors.New("a write has failed")) }

// leadElsewhere makes sure that the other nodes need no election to go on without the subject.
func (s *stage) leadElsewhere() {
	n := s.subject.node
	for _, l := range partsOf(n).groups.AllHosted() {
		until(s.t, "another node leads", func() bool {
			leader := n.Leader(l.ID())
			if leader == n.Node() {
				_ = n.MoveLeader(l.ID(), s.peers[0].node.Node())
				passes(3 * s.base.RTT)
			}
			return leader != 0 && leader != n.Node()
		})
	}
}

// keepBusy starts a handler at the subject that returns after d.
func (s *stage) keepBusy(d time.Duration) {
	s.put(s.subject, "busy", 1)
	running := make(chan struct{})
	_, err := s.subject.broker.StartWork(s.t.Context(), "busy", func(context.Context, *bourse.Delivery) error {
		close(running)
		<-time.After(d)
		return nil
	}, bourse.WorkOptions{})
	s.ok(err)
	<-running
}

// meanwhile ends the broker of the subject in the background. Other rounds judge the result of that.
func (s *stage) meanwhile(after time.Duration, end func(*bourse.Broker) error) {
	go func() { // ends when the broker is closed; the bubble waits for it
		if after > 0 {
			<-time.After(after)
		}
		_ = end(s.subject.broker)
	}()
}

// recover brings back the network and the peers, and waits until what was under way has had its effect.
func (s *stage) recover() {
	testkit.NetworkOf(s.t).Heal()
	for i, in := range s.peers {
		if slices.Contains(s.stopped, in) {
			s.peers[i] = s.run(in.cfg)
		}
	}
	until(s.t, "the running nodes are ready", func() bool {
		return !slices.ContainsFunc(append([]*instance{s.subject}, s.peers...), func(in *instance) bool {
			health := in.broker.Health()
			return health.Live && !health.Ready
		})
	})
	passes(3 * time.Second)
}

// The queues that the calls which only read share. A node that has missed fillLate is wrong about each of them in another way.
const (
	newQueue      = "new"
	changedQueue  = "changed"
	deletedQueue  = "deleted"
	consumedQueue = "consumed" // has a consumer on another node
)

func truthQueue(name string, retries int) bourse.Queue {
	return bourse.Queue{
		Name: name, MaxRetries: retries, Priorities: 2, AckDeadline: time.Hour, History: bourse.History{Window: time.Hour},
		Status: bourse.StatusMemory{Window: time.Hour, List: true}, Inbox: bourse.InboxMemory{Window: time.Hour},
	}
}

func jobFor(queue, id string) bourse.Message {
	return bourse.Message{RoutingKey: queue, Mandatory: true, ID: id, Body: []byte(id)}
}

// fill declares queues and gives each the jobs "first", "second" and "later". The last one is delayed, and in the message group "g".
func fill(t *testing.T, b *bourse.Broker, queues []string, more ...bourse.Declaration) {
	var jobs []bourse.Message
	for _, name := range queues {
		more = append(more, truthQueue(name, 7))
		later := jobFor(name, "later")
		later.Delay = time.Hour
		later.GroupID = "g"
		jobs = append(jobs, jobFor(name, "first"), jobFor(name, "second"), later)
	}
	require.NoError(t, b.Declare(ctxOf(t), more...))
	require.NoError(t, b.PublishBatch(ctxOf(t), jobs))
}

// fillEarly makes what the subject knows in every state: the queues of the subscriptions, and two that fillLate changes.
func fillEarly(t *testing.T, b *bourse.Broker, cells []*cell) {
	queues := []string{deletedQueue}
	for _, x := range cells {
		if x.subscribes() {
			queues = append(queues, x.queue)
		}
	}
	fill(t, b, queues, truthQueue(changedQueue, 5))
}

func subscribeAll(t *testing.T, b *bourse.Broker, cells []*cell) {
	errs := make([]error, len(cells))
	together(len(cells), func(i int) {
		cells[i].b = b
		if cells[i].subscribes() {
			errs[i] = cells[i].subscribe(ctxOf(t))
		}
	})
	require.NoError(t, errors.Join(errs...))
}

// fillLate makes the changes that the subject may miss, so none of them changes a binding, which would wait for all nodes. They include the
// queues of all calls that need no subscription.
func fillLate(t *testing.T, b *bourse.Broker, cells []*cell) {
	ctx := ctxOf(t)
	changed := truthQueue(changedQueue, 7)
	require.NoError(t, b.Update(ctx, changed))
	require.NoError(t, b.Delete(ctx, bourse.Queue{Name: deletedQueue}))
	sender := bourse.Queue{Name: consumedQueue, DeadLetter: bourse.DeadLetter{RoutingKey: newQueue}}
	require.NoError(t, b.Declare(ctx, truthQueue(newQueue, 7), sender, bourse.Exchange{Name: newQueue}))
	_, err := b.Subscribe(ctx, consumedQueue, bourse.SubscribeOptions{})
	require.NoError(t, err)
	queues := []string{newQueue, changedQueue}
	for _, name := range queues {
		require.NoError(t, b.Publish(ctx, jobFor(name, "done")))
		d, err := b.Get(ctx, name)
		require.NoError(t, err)
		require.NoError(t, d.AckSync(ctx))
		require.NoError(t, b.PauseGroup(ctx, name, "g"))
	}
	var schedules []bourse.Declaration
	for _, x := range cells {
		if !x.subscribes() && !x.shared {
			queues = append(queues, x.queue)
		}
		if x.scheduled {
			run := bourse.Message{RoutingKey: x.queue, Body: []byte("run")}
			schedules = append(schedules, bourse.Schedule{Name: x.queue, Every: 24 * time.Hour, Message: run})
		}
	}
	fill(t, b, queues, schedules...)
}
