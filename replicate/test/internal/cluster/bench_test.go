package cluster

import (
	"context"
	"crypto/rand"
	"fmt"
	"io"
	mathrand "math/rand/v2"
	"net"
	"path/filepath"
	"slices"
	"syscall"
	"testing"
	"time"

	"github.com/lni/dragonboat/v4"
	sm "github.com/lni/dragonboat/v4/statemachine"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/test/inspect"
	"github.com/boursemq/bourse/replicate"
	"github.com/boursemq/bourse/replicate/internal/rafthost"
	"github.com/boursemq/bourse/replicate/internal/raftlog"
	"github.com/boursemq/bourse/replicate/replicatetest"
)

// Goal: show what three nodes reach, beside Dragonboat alone. Method: the nodes are in this process, on disk, and node 1 leads all
// groups. Dragonboat has nodes of its own. Each round runs a scenario on both: at the leader, and with publisher and consumer at
// the two other nodes. Rates are over all rounds, of which -benchtime Nx says how many there are. Latencies are medians.

const (
	benchFlight = 1000 // unconfirmed publishes of a publisher, and the prefetch
	benchAhead  = 10_000
	benchQueues = 8
	rawGroup    = 1 << 20 // the first of the groups without a broker
)

// nothing is a state machine without a state.
type nothing struct{}

func (nothing) Update(sm.Entry) (sm.Result, error)                                        { return sm.Result{}, nil }
func (nothing) Lookup(any) (any, error)                                                   { return nil, nil }
func (nothing) SaveSnapshot(io.Writer, sm.ISnapshotFileCollection, <-chan struct{}) error { return nil }
func (nothing) RecoverFromSnapshot(io.Reader, []sm.SnapshotFile, <-chan struct{}) error   { return nil }
func (nothing) Close() error                                                              { return nil }

// side is a way to send messages through a queue. publish returns the wait for the confirm. consume returns when n are acked.
type side struct {
	publish func() (wait func())
	consume func(n int, got func())
}

// rawSide makes a proposal of each message and of each ack. What Dragonboat drops at a change of the leader is proposed again.
func rawSide(from, at *replicate.Node, queue, messages int, body []byte) side {
	session, stored := partsOf(from).host.NodeHost().GetNoOPSession(rawGroup+uint64(queue)), make(chan struct{}, messages)
	propose := func(n *replicate.Node, cmd []byte) func() {
		rs, err := partsOf(n).host.NodeHost().Propose(session, cmd, partsOf(n).timeouts.Request())
		return func() {
			for ; ; rs, err = partsOf(n).host.NodeHost().Propose(session, cmd, partsOf(n).timeouts.Request()) {
				if dragonboat.IsTempError(err) {
					continue
				}
				benchMust(err)
				if result := <-rs.AppliedC(); result.Completed() {
					rs.Release()
					return
				}
			}
		}
	}
	return side{
		func() func() { wait := propose(from, body); return func() { wait(); stored <- struct{}{} } },
		func(n int, got func()) { inFlight(n, func() func() { <-stored; got(); return propose(at, body[:16]) }) },
	}
}

func brokerSide(ctx context.Context, from, at *bourse.Broker, queue int, body []byte) side {
	m := bourse.Message{RoutingKey: fmt.Sprint(queue), Body: body}
	return side{
		func() func() { c := from.PublishAsync(ctx, m); return func() { benchMust(c.Wait(ctx)) } },
		func(n int, got func()) {
			s, err := at.Subscribe(ctx, m.RoutingKey, bourse.SubscribeOptions{Prefetch: benchFlight})
			benchMust(err)
			for range n {
				d, err := s.Next(ctx)
				benchMust(err)
				got()
				benchMust(d.Ack())
			}
			benchMust(s.Close())
		},
	}
}

func both(first, second func()) { together(2, func(i int) { []func(){first, second}[i]() }) }

// inFlight starts n things, with up to benchFlight of them unfinished.
func inFlight(n int, start func() (wait func())) {
	waits := make(chan func(), benchFlight)
	both(func() {
		for range n {
			waits <- start()
		}
	}, func() {
		for range n {
			(<-waits)()
		}
	})
}

func median(all []float64) float64 { return slices.Sorted(slices.Values(all))[len(all)/2] }

// cycle publishes, consumes and acks. It returns the milliseconds from each publish to its delivery.
func (s side) cycle(n int, pace time.Duration) (took []float64) {
	sent, tick := make(chan time.Time, benchAhead), time.Tick(pace)
	both(func() {
		inFlight(n, func() func() {
			if tick != nil {
				<-tick
			}
			sent <- time.Now()
			return s.publish()
		})
	}, func() { s.consume(n, func() { took = append(took, 1000*time.Since(<-sent).Seconds()) }) })
	return took
}

func (s side) alone(n int) (took []float64) {
	for range n {
		from := time.Now()
		s.publish()()
		took = append(took, 1000*time.Since(from).Seconds())
	}
	return took
}

// startOnDisk starts three nodes, after each of changes has been applied to their cluster.
func startOnDisk(b *testing.B, changes ...func(*cluster)) *cluster {
	dir := b.TempDir() // first, so that it is removed after the nodes are closed
	c := newCluster(b)
	for i := range c.cfgs {
		c.cfgs[i].Dir = filepath.Join(dir, fmt.Sprint(i))
	}
	c.log = func(_ int, o *raftlog.Options) { *o = raftlog.Options{} }
	for _, change := range changes {
		change(c)
	}
	benchMust(c.start())
	for _, n := range c.nodes {
		firstLeads(n)
	}
	return c
}

// way is a kind of side, for each queue.
type way struct {
	name  string
	side  func(queue int) side
	empty func() // between two rounds
}

func startDragonboat(b *testing.B, w scenario, body []byte) []way {
	c := startOnDisk(b)
	together(3*w.queues, func(i int) {
		n := c.nodes[i%3]
		settings := rafthost.ReplicaConfig(rawGroup+uint64(i/3), n.Node())
		settings.SnapshotEntries = uint64(partsOf(n).cfg.SnapshotBytes) / uint64(len(body))
		p := partsOf(n)
		benchMust(p.host.NodeHost().StartReplica(p.cfg.Members, false, func(uint64, uint64) sm.IStateMachine { return nothing{} },
			settings))
	})
	return []way{
		{"raw-leader", func(q int) side { return rawSide(c.nodes[0], c.nodes[0], q, w.n, body) }, func() {}},
		{"raw-others", func(q int) side { return rawSide(c.nodes[1], c.nodes[2], q, w.n, body) }, func() {}},
	}
}

func startBrokersOnDisk(b *testing.B, w scenario, body []byte, changes ...func(*cluster)) []way {
	c, all, ctx := startOnDisk(b, changes...), make([]*bourse.Broker, 3), b.Context()
	for i, n := range c.nodes {
		var err error
		all[i], err = bourse.NewBroker(ctx, bourse.Options{Engine: n})
		benchMust(err)
	}
	b.Cleanup(func() { together(3, func(i int) { benchMust(all[i].Close()) }) })
	together(3*w.queues, func(i int) { benchMust(all[i%3].Declare(ctx, bourse.Queue{Name: fmt.Sprint(i / 3)})) })
	empty := func() { together(3, func(i int) { _, err := all[i].Purge(ctx, "0"); benchMust(err) }) }
	return []way{
		{"leader", func(q int) side { return brokerSide(ctx, all[0], all[0], q, body) }, empty},
		{"others", func(q int) side { return brokerSide(ctx, all[1], all[2], q, body) }, empty},
	}
}

type scenario struct {
	name, unit string
	queues, n  int
	run        func(s side, n int) (took []float64) // nil if the rate counts
}

// measure runs the ways in a random order in each round, since snapshots and compactions come at regular intervals.
func (w scenario) measure(b *testing.B, ways []way) {
	spent, took := make([]time.Duration, len(ways)), make([][]float64, len(ways))
	for _, way := range ways { // for the elections
		together(w.queues, func(q int) { w.run(way.side(q), w.n) })
		way.empty()
	}
	for b.Loop() {
		for _, i := range mathrand.Perm(len(ways)) {
			ways[i].empty()
			from, each := time.Now(), make([][]float64, w.queues)
			together(w.queues, func(q int) { each[q] = w.run(ways[i].side(q), w.n) })
			spent[i] = spent[i] + time.Since(from)
			took[i] = append(took[i], each[0]...)
		}
	}
	figures := make([]float64, len(ways))
	for i := range ways {
		figures[i] = float64(b.N*w.queues*w.n) / spent[i].Seconds()
		if took[i] != nil {
			figures[i] = median(took[i])
		}
		b.ReportMetric(figures[i], ways[i].name+w.unit)
	}
	b.ReportMetric(figures[1]/figures[0], ways[1].name+"/"+ways[0].name)
}

func BenchmarkThreeNodes(b *testing.B) {
	body := make([]byte, 1024)
	_, _ = rand.Read(body) // it never fails
	cycles := func(s side, n int) []float64 { s.cycle(n, 0); return nil }
	for _, w := range []scenario{
		{"W1", "/s", 1, 20_000, func(s side, n int) []float64 { inFlight(n, s.publish); return nil }},
		{"W2", "/s", 1, 20_000, cycles},
		{"W3", "/s", benchQueues, 2500, cycles},
		{"W4", "-ms", 1, 200, side.alone},
		{"W5", "-ms", 1, 300, func(s side, n int) []float64 { return s.cycle(n, time.Millisecond) }},
	} {
		b.Run(w.name, func(b *testing.B) {
			w.measure(b, append(startBrokersOnDisk(b, w, body), startDragonboat(b, w, body)...))
		})
	}
}

// BenchmarkRelay compares two clusters with TLS. In the second, the link between the leader and the publisher's node is broken.
func BenchmarkRelay(b *testing.B) {
	body := make([]byte, 1024)
	_, _ = rand.Read(body) // it never fails
	w := scenario{"", "/s", 1, 20_000, func(s side, n int) []float64 { s.cycle(n, 0); return nil }}
	direct := startBrokersOnDisk(b, w, body, (*cluster).shareSecret)[1]
	direct.name = "direct"
	relayed := startBrokersOnDisk(b, w, body, (*cluster).shareSecret, breakFirstLink)[1]
	relayed.name = "relayed"
	w.measure(b, []way{direct, relayed})
}

// BenchmarkStoresNothing has a default cluster of three voters and a spare. Publisher and consumer are both on a voter that does not lead
// the queue, or both on the spare, which is a proxy.
func BenchmarkStoresNothing(b *testing.B) {
	body := make([]byte, 1024)
	_, _ = rand.Read(body) // it never fails
	c, ctx := replicatetest.New(b, 3, bourse.Options{}), b.Context()
	spare := c.Broker(c.Add())
	benchMust(spare.Declare(ctx, bourse.Queue{Name: "0"}))
	follower := func() *bourse.Broker {
		queue, err := c.Broker(0).QueueStatsContext(ctx, "0")
		benchMust(err)
		if slices.Contains(queue.Nodes, inspect.Stats(inspect.OrPanic, spare).Cluster.Node) {
			panic("the spare stores the queue")
		}
		if queue.Leader == inspect.Stats(inspect.OrPanic, c.Broker(0)).Cluster.Node {
			return c.Broker(1)
		}
		return c.Broker(0)
	}
	w := scenario{"", "/s", 1, 20_000, func(s side, n int) []float64 { s.cycle(n, 0); return nil }}
	w.measure(b, []way{
		{"voter", func(q int) side { voter := follower(); return brokerSide(ctx, voter, voter, q, body) }, func() {}},
		{"spare", func(q int) side { return brokerSide(ctx, spare, spare, q, body) }, func() {}},
	})
}

// breakFirstLink keeps the first two nodes from dialing each other.
func breakFirstLink(c *cluster) {
	for i := range 2 {
		seamsIn(&c.cfgs[i]).Dial = func(ctx context.Context, address string) (net.Conn, error) {
			if address == c.cfgs[1-i].RaftAddress {
				return nil, syscall.EHOSTUNREACH
			}
			return new(net.Dialer).DialContext(ctx, "tcp", address)
		}
	}
}
