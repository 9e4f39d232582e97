package app

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/replicate/test/internal/faults/history"
)

// In a round a process deletes and declares queues of its own, and tries priorities, limits, TTLs, retries and dead letters on them. It
// also changes a binding, by which all processes publish.

const (
	marks        = "marks"
	scheduleRuns = "runs"

	// roundSlots is the number of slots that go through rounds. More would only cost time.
	roundSlots = 2
	// RoundStream is the name in the Served event of a round.
	RoundStream = "round"
)

var roundDeclarations = []bourse.Declaration{
	bourse.Exchange{Name: marks}, bourse.Queue{Name: marks, TTL: bourse.NoWait}, bourse.Queue{Name: scheduleRuns},
	bourse.Schedule{Name: "often", Every: 5 * time.Second, CatchUp: bourse.CatchUpAll, Message: bourse.Message{RoutingKey: scheduleRuns}},
}

// HasRounds reports whether a process goes through rounds.
func (p *Plan) HasRounds(role history.Role, slot int) bool {
	return p.Rounds && slot != NoSlot && slot < roundSlots && (role == Node || role == Single)
}

func (a *app) startRounds(ctx context.Context, slot int) {
	a.paced(ctx, func(call int) { a.publishMark(ctx, fmt.Sprint(call%roundSlots)) })
	if !a.Plan.HasRounds(a.Role, slot) {
		return
	}
	a.paced(ctx, func(call int) {
		began := time.Now()
		r := &round{app: a, ctx: ctx, slot: slot, name: fmt.Sprint(a.Process, ".", call, ".")}
		r.run(call%2 == 1)
		if r.err == nil {
			a.emit(history.Event{Kind: history.Served, Name: RoundStream, At: began})
		} else {
			a.log.Info("a round is given up", "err", r.err)
		}
	})
}

// publishMark reports whether this process routes by the binding of a slot.
func (a *app) publishMark(ctx context.Context, key string) {
	a.emit(history.Event{Kind: history.Asks, Name: key})
	err := a.broker.Publish(ctx, bourse.Message{Exchange: marks, RoutingKey: key, Mandatory: true})
	switch {
	case err == nil:
		a.emit(history.Event{Kind: history.Routed, Name: key, Count: 1})
	case errors.Is(err, bourse.ErrUnroutable):
		a.emit(history.Event{Kind: history.Routed, Name: key})
	default:
		a.expect("the publish of a mark", err)
	}
}

// readScheduleRuns reports the runs of the schedule.
func (a *app) readScheduleRuns(ctx context.Context) error {
	if !a.Plan.Rounds {
		return nil
	}
	for m, err := range a.broker.Browse(ctx, scheduleRuns, bourse.BrowseOptions{}) {
		if err != nil {
			return err
		}
		a.emit(history.Event{Kind: history.ScheduleRan, Name: m.ID})
	}
	return nil
}

// round does nothing more after its first error.
type round struct {
	app  *app
	ctx  context.Context
	slot int
	name string
	err  error
}

func (r *round) do(step func() error) {
	if r.err == nil {
		r.err = step()
	}
}

func (r *round) emit(kind history.Kind, queue, name string, count int) {
	if r.err == nil {
		r.app.emit(history.Event{Kind: kind, Queue: queue, Name: name, Count: count})
	}
}

// own returns the name that a queue or an exchange has in this slot.
func (r *round) own(name string) string { return fmt.Sprint("round", r.slot, name) }

// session returns that of this node, and 1 for a single process.
func (r *round) session() int {
	if r.app.Role == Single {
		return 1
	}
	stats, err := r.app.broker.StatsContext(r.ctx)
	if err != nil {
		r.err = cmp.Or(r.err, err)
		return 0
	}
	cluster := stats.Cluster
	for _, n := range cluster.Nodes {
		if n.Node == cluster.Node {
			return int(n.Session)
		}
	}
	return 0
}

func (r *round) changeBinding(bound bool) {
	b := r.app.broker
	mark := bourse.Binding{Exchange: marks, Queue: marks, Key: fmt.Sprint(r.slot)}
	r.emit(history.Binds, "", mark.Key, 0)
	if bound {
		r.err = b.Declare(r.ctx, mark)
		r.emit(history.Bound, "", mark.Key, 1)
	} else {
		r.err = b.Delete(r.ctx, mark)
		r.emit(history.Bound, "", mark.Key, 0)
	}
}

func (r *round) run(bound bool) {
	const dead = history.RoundDeadLetters
	b := r.app.broker
	r.changeBinding(bound)
	all := []bourse.Declaration{
		bourse.Queue{
			Name: r.own("a"), Priorities: 2, MaxRetries: history.RoundRetries, Dedup: bourse.Dedup{Window: time.Hour},
			DeadLetter: bourse.DeadLetter{RoutingKey: r.own(dead)},
		},
		bourse.Queue{Name: r.own("b"), MaxMessages: history.RoundLength},
		bourse.Queue{Name: r.own(dead)},
		bourse.Exchange{Name: r.own("both"), Kind: bourse.Fanout},
		bourse.Binding{Exchange: r.own("both"), Queue: r.own("a")},
		bourse.Binding{Exchange: r.own("both"), Queue: r.own("b")},
	}
	r.do(func() error { return b.Delete(r.ctx, all[:3]...) })
	r.do(func() error { return b.Declare(r.ctx, all...) })
	session := r.session()
	r.emit(history.Round, "", r.name, 0)
	r.publish(history.Never, bourse.Message{ID: "expired", TTL: bourse.NoWait}, "b")
	r.publish(history.Never, bourse.Message{ID: "delayed", Delay: 30 * time.Minute}, "a")
	r.publish(history.Stored, bourse.Message{ID: "both", Exchange: r.own("both")}, "a", "b")
	for i := range uint8(4) {
		r.publish(history.Stored, bourse.Message{ID: fmt.Sprint("a", i%3), Priority: i % 2}, "a")
		r.publish(history.Stored, bourse.Message{ID: fmt.Sprint("b", i)}, "b")
	}
	r.emit(history.Waiting, "b", "", r.stats("b").Ready)
	r.do(func() error {
		s, err := b.Subscribe(r.ctx, r.own("b"), bourse.SubscribeOptions{Prefetch: history.RoundPrefetch})
		if err != nil {
			return err
		}
		r.emit(history.Unacked, "b", "", r.stats("b").Unacked)
		return s.Close()
	})
	r.drain("a")
	r.drain("b")
	for r.stats("a").Dying > 0 && sleep(r.ctx, 50*time.Millisecond) {
		continue
	}
	r.drain(dead)
	r.do(func() error { return b.Publish(r.ctx, bourse.Message{RoutingKey: r.own("b"), ID: r.name + "left"}) }) // to be deleted
	// Catches up with the sessions.
	r.do(func() error { return b.Declare(r.ctx, all[0]) })
	if r.err == nil && (session == 0 || session != r.session()) {
		r.err = errors.New("the session has ended")
	}
	if node := r.app.node.Load(); node != nil {
		r.emit(history.Rises, "", fmt.Sprint("session/", node.Node()), session)
	}
	r.emit(history.Drained, "", r.name, 0)
}

// stats returns figures that include all that this process has done.
func (r *round) stats(queue string) (s bourse.QueueStats) {
	r.do(func() (err error) {
		s, err = r.app.broker.CurrentStats(r.ctx, r.own(queue))
		return err
	})
	return s
}

func (r *round) publish(kind history.Kind, m bourse.Message, queues ...string) {
	m.ID = r.name + m.ID
	m.RoutingKey = r.own(queues[0])
	r.do(func() error { return r.app.broker.Publish(r.ctx, m) })
	if errors.Is(r.err, bourse.ErrQueueFull) {
		kind = history.Full
		r.err = nil
	}
	for _, queue := range queues {
		r.emit(kind, queue, m.ID, int(m.Priority))
	}
}

// drain takes all that is ready. The messages of queue a fail.
func (r *round) drain(queue string) {
	for r.err == nil {
		d, err := r.app.broker.Get(r.ctx, r.own(queue))
		if errors.Is(err, bourse.ErrEmpty) {
			s := r.stats(queue)
			r.emit(history.Balance, queue, "", int(s.Enqueued-s.Acked-s.Dead)-s.Ready-s.Unacked-s.Delayed)
			return
		}
		r.err = err
		if err != nil {
			return
		}
		r.emit(history.Came, queue, d.ID, d.Deliveries)
		if queue == "a" {
			r.err = d.Nack()
			r.emit(history.Nacked, queue, d.ID, d.Deliveries)
		} else {
			r.err = d.AckSync(r.ctx)
		}
	}
}
