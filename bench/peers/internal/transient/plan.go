// Package transient measures what FastTransient of package replicate gains. The publishers and consumers run in the processes of the
// nodes, as in an application that embeds them, since the round trips of package remote would hide the difference.
package transient

import (
	"context"
	"crypto/rand"
	"fmt"
	"io"
	"slices"
	"time"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/bench/peers/internal/process"
	"github.com/boursemq/bourse/bench/peers/internal/results"
)

// Plan says what to measure.
type Plan struct {
	Rounds   int
	Duration time.Duration // of one workload in one round
	Faults   bool          // also kill and freeze a node in each round, which takes two leases
	Dir      string        // the parent of the data directories; default: the temporary directory
	Log      io.Writer     // for progress
}

// hangLimit ends a round in which a message is lost or a call hangs.
const hangLimit = time.Minute

// Run measures. Each round has new clusters.
func (p Plan) Run(ctx context.Context) (results.Transient, error) {
	t := results.Transient{Seconds: p.Duration.Seconds()}
	for round := range p.Rounds {
		r, err := p.round(ctx, round)
		if err != nil {
			return t, fmt.Errorf("round %d: %w", round+1, err)
		}
		fmt.Fprintf(p.Log, "%s round %d %+v\n", time.Now().Format(time.TimeOnly), round+1, r)
		t.Rounds = append(t.Rounds, r)
	}
	return t, nil
}

func (p Plan) round(ctx context.Context, round int) (r results.TransientRound, _ error) {
	ctx, cancel := context.WithTimeout(ctx, 6*p.Duration+hangLimit+2*maxLease)
	defer cancel()
	err := withCluster(ctx, p.Dir, func(c *cluster) error {
		sides := []*results.TransientFigures{&r.Durable, &r.Transient}
		if round%2 == 1 {
			slices.Reverse(sides)
		}
		// The first turn only warms up. Latencies come before throughputs, because a disk stalls after heavy writing.
		for _, d := range []time.Duration{p.Duration / 4, p.Duration} {
			for _, side := range sides {
				if err := c.ring(ctx, side == &r.Transient, d, side); err != nil {
					return err
				}
			}
		}
		for _, side := range sides {
			if err := c.loop(ctx, side == &r.Transient, p.Duration, side); err != nil {
				return err
			}
		}
		return nil
	})
	if err != nil || !p.Faults {
		return r, err
	}
	r.Killed, err = p.broadcast(ctx, round, (*process.Process).Crash)
	if err != nil {
		return r, fmt.Errorf("with a killed node: %w", err)
	}
	r.Frozen, err = p.broadcast(ctx, round, (*process.Process).Freeze)
	if err != nil {
		return r, fmt.Errorf("with a frozen node: %w", err)
	}
	return r, nil
}

// ring passes one message round the nodes, each of which consumes from a queue of its own. Durable queues share one Raft group, whose
// leader therefore publishes a third of the messages, and consumes another third.
func (c *cluster) ring(ctx context.Context, transient bool, d time.Duration, f *results.TransientFigures) error {
	prefix := rand.Text()
	name := func(i int) string { return fmt.Sprint(prefix, i%nodes) }
	for i := range nodes {
		queue := bourse.Queue{Name: name(i), AtomicSet: "ring"}
		if transient {
			queue = bourse.Queue{Name: name(i), Transient: true, Exclusive: true}
		}
		if _, err := c.call(ctx, i, "Subscribe", Request{Queue: queue}); err != nil {
			return err
		}
	}
	_, before := c.group.CPU()
	until := time.Now().Add(d)
	replies, err := together(ctx, nodes, func(ctx context.Context, i int) (Reply, error) {
		return c.call(ctx, i, "Forward", Request{To: name(i + 1), Transient: transient, Until: until, First: i == 0})
	})
	if err != nil {
		return err
	}
	_, after := c.group.CPU()
	took := sortedTimes(replies)
	f.Delivery = took[len(took)/2].Seconds()
	f.CPU = (after - before).Seconds() / float64(len(took))
	return nil
}

func sortedTimes(replies []Reply) (took []time.Duration) {
	for _, r := range replies {
		took = append(took, r.Took...)
	}
	slices.Sort(took)
	return took
}

// loop publishes from one goroutine to a replicated queue, on each node in turn. The time runs until the next node has consumed all.
func (c *cluster) loop(ctx context.Context, transient bool, d time.Duration, f *results.TransientFigures) error {
	var messages int
	var took time.Duration
	for i := range nodes {
		if _, err := c.call(ctx, i+1, "Subscribe", Request{Queue: bourse.Queue{Name: "loop"}}); err != nil {
			return err
		}
		start := time.Now()
		replies, err := together(ctx, 2, func(ctx context.Context, j int) (Reply, error) {
			return c.call(ctx, i+j, []string{"Fill", "Drain"}[j], Request{To: "loop", Transient: transient, Until: start.Add(d / nodes)})
		})
		if err != nil {
			return err
		}
		took += time.Since(start)
		if published, consumed := replies[0].Messages, replies[1].Messages; consumed != published {
			return fmt.Errorf("%d messages were confirmed, and %d consumed before the last", published, consumed)
		}
		messages += replies[0].Messages
	}
	f.Rate = float64(messages) / took.Seconds()
	return nil
}

// maxLease is the default lease with a margin for an election, and for the deletion of the owner's queue.
const maxLease = 14 * time.Second

// broadcast returns the longest confirm on two nodes, in seconds, from before a fault of the third until its lease has ended. The fault
// strikes the leader of the metadata group in the first round, and the other two nodes in the next two.
func (p Plan) broadcast(ctx context.Context, round int, fault func(*process.Process) error) (longest float64, _ error) {
	err := withCluster(ctx, p.Dir, func(c *cluster) error {
		for i := range nodes {
			// The victim may thus lead the groups of replicated queues too.
			if _, err := c.call(ctx, i, "Subscribe", Request{Queue: bourse.Queue{Name: fmt.Sprint("durable", i)}}); err != nil {
				return err
			}
			if _, err := c.call(ctx, i, "Listen", Request{}); err != nil {
				return err
			}
		}
		view, err := c.await(ctx, 0, "three queues", func(r Reply) bool { return r.Queues == nodes })
		if err != nil {
			return err
		}
		victim := view.Leader + round
		until := time.Now().Add(maxLease)
		replies, err := together(ctx, nodes, func(ctx context.Context, i int) (Reply, error) {
			if i > 0 {
				return c.call(ctx, victim+i, "Broadcast", Request{Until: until})
			}
			if _, err := c.await(ctx, victim, "broadcasts", func(r Reply) bool { return r.Messages >= 100 }); err != nil {
				return Reply{}, err
			}
			return Reply{}, fault(c.processes[victim%nodes])
		})
		if err != nil {
			return err
		}
		took := sortedTimes(replies)
		longest = took[len(took)-1].Seconds()
		return c.checkSurvivors(ctx, victim, len(took))
	})
	return longest, err
}

// checkSurvivors fails if the victim's queue has outlasted the broadcasts, or if another node has missed one.
func (c *cluster) checkSurvivors(ctx context.Context, victim, confirmed int) error {
	for i := victim + 1; i < victim+nodes; i++ {
		view, err := c.call(ctx, i, "Look", Request{})
		if err != nil {
			return err
		}
		if view.Queues != nodes-1 {
			return fmt.Errorf("after %v, there are %d queues for broadcasts on %d living nodes", maxLease, view.Queues, nodes-1)
		}
		if _, err := c.await(ctx, i, fmt.Sprint(confirmed, " broadcasts"), func(r Reply) bool { return r.Messages >= confirmed }); err != nil {
			return err
		}
	}
	return nil
}
