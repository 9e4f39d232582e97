package replicate

// The part of the application of TestClusterFaults that makes the events of probe_test.go.

import (
	"context"
	"errors"
	"fmt"
	"hash/crc32"
	"os"
	"slices"
	"sync/atomic"
	"time"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/engine"
)

// hashedNode reports the states of its machines, at commands that are the same on all nodes.
type hashedNode struct {
	*member
	a *faultApp
}

// wholeMachine has all that a node asks of a broker's machine. A wrapper that hid a part would change how nodes rejoin and upgrade.
type wholeMachine interface {
	engine.Catalogue
	engine.Featured
	bourse.Machine
	apart
}

type hashedMachine struct {
	wholeMachine
	a     *faultApp
	shard uint64
}

func (n hashedNode) Open(ctx context.Context, shard uint64, m bourse.Machine) (bourse.Log, error) {
	return n.member.Open(ctx, shard, hashedMachine{m.(wholeMachine), n.a, shard})
}

func (m hashedMachine) Apply(bodies bourse.Bodies, entries []bourse.Entry) {
	every := uint64(64)
	if m.shard == 3 { // it has the jobs, with very many ids
		every = 1 << 12
	}
	for len(entries) > 0 {
		i := slices.IndexFunc(entries, func(e bourse.Entry) bool { return e.Index%every == 0 })
		if i < 0 {
			m.wholeMachine.Apply(bodies, entries)
			return
		}
		m.wholeMachine.Apply(bodies, entries[:i+1])
		index := entries[i].Index
		entries = entries[i+1:]
		m.a.tell(eventRises, fmt.Sprint("index/", m.a.args.Run, "/", m.shard), int(index))
		state, _ := m.Snapshot() // neither this nor the write to a hash fails
		go func() {
			h := crc32.NewIEEE()
			_, _ = state.WriteTo(h)
			m.a.tell(eventState, fmt.Sprint(m.shard, "/", index), int(h.Sum32()>>1))
		}()
	}
}

var probed = []bourse.Declaration{
	bourse.Exchange{Name: "marks"}, bourse.Queue{Name: "marks", TTL: bourse.NoWait}, bourse.Queue{Name: "fires"},
	bourse.Schedule{Name: "second", Every: time.Second, CatchUp: bourse.CatchUpAll, Message: to("fires")},
}

// observe reports leaders, and by which bindings this node routes.
func (a *faultApp) observe(ctx context.Context, node *Node) {
	terms := map[uint64]uint64{}
	for i, pace := 0, time.Tick(50*time.Millisecond); ctx.Err() == nil; a.rest(pace) {
		for _, l := range node.openLogs() {
			if leader, term := l.ledBy(); leader != 0 && term != terms[l.shard] {
				terms[l.shard] = term
				a.tell(eventLeads, fmt.Sprint(l.shard, "/", term), int(leader))
				a.tell(eventRises, fmt.Sprint("term/", a.args.Run, "/", l.shard), int(term))
			}
		}
		i++
		key := fmt.Sprint(i%3 + 1)
		a.tell(eventAsks, key, 0)
		if err := a.b.Publish(ctx, bourse.Message{Exchange: "marks", RoutingKey: key, Mandatory: true}); err == nil {
			a.tell(eventRouted, key, 1)
		} else if errors.Is(err, bourse.ErrUnroutable) {
			a.tell(eventRouted, key, 0)
		}
	}
}

// probe goes through rounds until ctx ends. If the faults are over by then, it goes on until one more is whole.
func (a *faultApp) probe(ctx context.Context, healed *atomic.Bool) {
	n := 0
	whole := func(ctx context.Context) bool {
		n++
		r := &probeRound{a: a, ctx: ctx, name: fmt.Sprint(a.args.Run, ".", n, ".")}
		if r.run(n % 2); r.err != nil {
			fmt.Fprintln(os.Stderr, "a round is given up:", r.err)
		}
		return r.err == nil
	}
	for pace := time.Tick(500 * time.Millisecond); ctx.Err() == nil; a.rest(pace) {
		whole(ctx)
	}
	if !healed.Load() {
		return
	}
	a.tell(eventHealed, "all", 0)
	ctx = context.Background()
	poll(func() bool { return whole(ctx) })
	for m, err := range a.b.Browse(ctx, "fires", bourse.BrowseOptions{}) {
		if err == nil {
			a.tell(eventFired, m.ID, 0)
		}
	}
}

// probeRound does nothing more after its first error.
type probeRound struct {
	a    *faultApp
	ctx  context.Context
	name string
	err  error
}

func (r *probeRound) do(step func() error) {
	if r.err == nil {
		r.err = step()
	}
}

func (r *probeRound) tell(kind, name string, count int) {
	if r.err == nil {
		r.a.tell(kind, name, count)
	}
}

// own is the name that a queue or an exchange has at this node.
func (r *probeRound) own(name string) string { return fmt.Sprint(name, r.a.args.Config.NodeID) }

func (r *probeRound) session() int {
	for _, n := range r.a.b.Stats().Cluster.Nodes {
		if n.Node == r.a.args.Config.NodeID {
			return int(n.Session)
		}
	}
	return 0
}

func (r *probeRound) run(bound int) {
	b, mark := r.a.b, bourse.Binding{Exchange: "marks", Queue: "marks", Key: r.own("")}
	r.tell(eventBinds, mark.Key, 0)
	r.err = []func(context.Context, ...bourse.Declaration) error{b.Delete, b.Declare}[bound](r.ctx, mark)
	r.tell(eventBound, mark.Key, bound)
	ds := []bourse.Declaration{
		bourse.Queue{
			Name: r.own("a"), Priorities: 2, MaxRetries: probeRetries, Dedup: bourse.Dedup{Window: time.Hour},
			DeadLetter: bourse.DeadLetter{RoutingKey: r.own("dead")},
		},
		bourse.Queue{Name: r.own("b"), MaxMessages: probeLength}, bourse.Queue{Name: r.own("dead")},
		bourse.Exchange{Name: r.own("both"), Kind: bourse.Fanout},
		bourse.Binding{Exchange: r.own("both"), Queue: r.own("a")}, bourse.Binding{Exchange: r.own("both"), Queue: r.own("b")},
	}
	r.do(func() error { return b.Delete(r.ctx, ds[:3]...) })
	r.do(func() error { return b.Declare(r.ctx, ds...) })
	session := r.session()
	r.tell(eventRound, r.name, 0)
	r.publish(eventNever, bourse.Message{ID: "expired", TTL: bourse.NoWait}, "b")
	r.publish(eventNever, bourse.Message{ID: "delayed", Delay: 30 * time.Minute}, "a")
	r.publish(eventStored, bourse.Message{ID: "both", Exchange: r.own("both")}, "a", "b")
	for i := range uint8(4) {
		r.publish(eventStored, bourse.Message{ID: fmt.Sprint("a", i%3), Priority: i % 2}, "a")
		r.publish(eventStored, bourse.Message{ID: fmt.Sprint("b", i)}, "b")
	}
	r.tell(eventWaiting, "b", r.stats("b").Ready)
	r.do(func() error {
		s, err := b.Subscribe(r.ctx, r.own("b"), bourse.SubscribeOptions{Prefetch: probePrefetch})
		if err != nil {
			return err
		}
		r.tell(eventHolds, "b", r.stats("b").Unacked)
		return s.Close()
	})
	r.drain("a")
	r.drain("b")
	poll(func() bool { return r.err != nil || r.ctx.Err() != nil || r.stats("a").Dying == 0 })
	r.drain("dead")
	r.do(func() error { return b.Publish(r.ctx, bourse.Message{RoutingKey: r.own("b"), ID: r.name + "left"}) }) // to be deleted
	r.do(func() error {
		if err := b.Declare(r.ctx, ds[0]); err != nil || session != 0 && session == r.session() { // the catalogue here is current
			return err
		}
		return bourse.ErrNoQuorum
	})
	r.tell(eventRises, "session", session)
	r.tell(eventDrained, r.name, 0)
}

func (r *probeRound) stats(queue string) bourse.QueueStats {
	s, _ := r.a.b.QueueStats(r.own(queue))
	return s
}

func (r *probeRound) publish(kind string, m bourse.Message, queues ...string) {
	m.ID, m.RoutingKey = r.name+m.ID, r.own(queues[0])
	if r.do(func() error { return r.a.b.Publish(r.ctx, m) }); errors.Is(r.err, bourse.ErrQueueFull) {
		kind, r.err = eventRefused, nil
	}
	for _, queue := range queues {
		r.tell(kind, queue+"/"+m.ID, int(m.Priority))
	}
}

// drain takes all that is ready. The messages of queue a fail.
func (r *probeRound) drain(queue string) {
	for r.err == nil {
		d, err := r.a.b.Get(r.ctx, r.own(queue))
		s := r.stats(queue)
		r.tell(eventBalance, queue, int(s.Enqueued-s.Acked-s.Dead)-s.Ready-s.Unacked-s.Delayed)
		if errors.Is(err, bourse.ErrEmpty) {
			return
		}
		if r.err = err; err != nil {
			return
		}
		if r.tell(eventCame, queue+"/"+d.ID, d.Deliveries); queue == "a" {
			r.err = d.Nack()
			r.tell(eventFailed, queue+"/"+d.ID, d.Deliveries)
		} else {
			r.err = d.AckSync(r.ctx)
		}
	}
}
