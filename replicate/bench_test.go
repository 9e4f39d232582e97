package replicate

import (
	"context"
	"crypto/rand"
	"fmt"
	"io"
	"slices"
	"testing"
	"time"

	"github.com/lni/dragonboat/v4"
	sm "github.com/lni/dragonboat/v4/statemachine"

	"github.com/boursemq/bourse"
)

// Goal: show what three nodes reach, beside the Raft library alone. Method: the nodes are in this process, on disk, and node 1 leads all
// groups. Each round runs a scenario on the library, at the leader, and with publisher and consumer at the two other nodes. Figures are
// medians over the rounds, of which -benchtime Nx says how many there are.

const (
	benchFlight = 1000 // unconfirmed publishes of a publisher, and the prefetch
	benchAhead  = 10_000
	benchQueues = 8
	rawShard    = 1 << 20 // the first of the groups without a broker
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

func benchMust(err error) {
	if err != nil {
		panic(err) // most calls are on goroutines that must not end a benchmark
	}
}

// rawSide makes a proposal of each message and of each ack. What the library drops at a change of the leader is proposed again.
func rawSide(n *Node, queue, messages int, body []byte) side {
	session, stored := n.host.GetNoOPSession(rawShard+uint64(queue)), make(chan struct{}, messages)
	propose := func(cmd []byte) func() {
		rs, err := n.host.Propose(session, cmd, n.timeout())
		return func() {
			for ; ; rs, err = n.host.Propose(session, cmd, n.timeout()) {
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
		func() func() { wait := propose(body); return func() { wait(); stored <- struct{}{} } },
		func(n int, got func()) { inFlight(n, func() func() { <-stored; got(); return propose(body[:16]) }) },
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

func startBench(b *testing.B) (*cluster, []*bourse.Broker) {
	c, all := newCluster(b, 50*time.Millisecond), make([]*bourse.Broker, 3)
	for i := range c.cfgs {
		c.cfgs[i].Dir = b.TempDir()
	}
	benchMust(c.start())
	for i, n := range c.nodes {
		firstLeads(n)
		var err error
		all[i], err = bourse.NewBroker(b.Context(), bourse.Options{Engine: n})
		benchMust(err)
		together(benchQueues, func(q int) {
			create := func(uint64, uint64) sm.IStateMachine { return nothing{} }
			benchMust(n.host.StartReplica(n.cfg.Members, false, create, n.settings(rawShard+uint64(q))))
		})
	}
	b.Cleanup(func() { hasten(c.nodes...); together(3, func(i int) { benchMust(all[i].Close()) }) })
	together(3*benchQueues, func(i int) { benchMust(all[i%3].Declare(b.Context(), bourse.Queue{Name: fmt.Sprint(i / 3)})) })
	return c, all
}

func BenchmarkThreeNodes(b *testing.B) {
	body := make([]byte, 1024)
	_, _ = rand.Read(body) // it never fails
	cycles := func(s side, n int) []float64 { s.cycle(n, 0); return nil }
	for _, w := range []struct {
		name, unit string
		queues, n  int
		run        func(s side, n int) (took []float64) // nil: the rate counts
	}{
		{"W1", "/s", 1, 20_000, func(s side, n int) []float64 { inFlight(n, s.publish); return nil }},
		{"W2", "/s", 1, 20_000, cycles},
		{"W3", "/s", benchQueues, 2500, cycles},
		{"W4", "-ms", 1, 200, side.alone},
		{"W5", "-ms", 1, 300, func(s side, n int) []float64 { return s.cycle(n, time.Millisecond) }},
	} {
		b.Run(w.name, func(b *testing.B) {
			c, all := startBench(b)
			figures, ctx := map[string][]float64{}, b.Context()
			for round := 0; b.Loop(); round++ {
				sides := map[string]func(int) side{
					"library": func(q int) side { return rawSide(c.nodes[0], q, w.n, body) },
					"leader":  func(q int) side { return brokerSide(ctx, all[0], all[0], q, body) },
					"others":  func(q int) side { return brokerSide(ctx, all[1], all[2], q, body) },
				}
				for _, name := range [][]string{{"library", "leader", "others"}, {"library", "others", "leader"}}[round%2] {
					from, took := time.Now(), make([][]float64, w.queues)
					together(w.queues, func(q int) { took[q] = w.run(sides[name](q), w.n) })
					if took[0] == nil {
						took[0] = []float64{float64(w.queues*w.n) / time.Since(from).Seconds()}
					}
					figures[name+w.unit] = append(figures[name+w.unit], median(took[0]))
					together(3, func(i int) { _, err := all[i].Purge(ctx, "0"); benchMust(err) })
				}
				figures["others/leader"] = append(figures["others/leader"], figures["others"+w.unit][round]/figures["leader"+w.unit][round])
			}
			for unit, all := range figures {
				b.ReportMetric(median(all), unit)
			}
		})
	}
}
