package embedded

import (
	"container/heap"
	"context"
	"time"

	"github.com/boursemq/bourse/internal/embedded/replica"
	"github.com/boursemq/bourse/internal/machine"
	"github.com/boursemq/bourse/internal/model"
)

// deadLetterOrder holds back the dead letters that became due during downtime, and forwards them in the order in which they were due. They
// do not arrive in that order: a machine finds them queue by queue and in steps, and other nodes forward those of other Raft groups. Dead
// letters that arrive meanwhile wait behind them. The forwarder's goroutine owns this type.
//
// It works in rounds. A round finds the earliest due time of a dead letter that the forwarder has not got yet, and adds a task with that
// time to the forwarder's queue. When that task is run, all dead letters from before that time are in held, and can be forwarded.
type deadLetterOrder struct {
	forwarder *forwarder
	held      heldLetters
	arrivals  uint64 // tasks ever held
	running   bool   // a task for a round is on its way
	caughtUp  bool   // the replicas have applied what was committed before the start

	polls      int           // since pollsBegan
	pollsBegan model.Instant // on the node's own clock
}

// The forwarder waits for other nodes for at most 10 seconds in an hour. After that it no longer holds its own dead letters back for
// theirs, which may be stuck at a full queue.
const (
	orderPoll     = 10 * time.Millisecond
	maxOrderPolls = 1000
	orderPeriod   = model.Instant(time.Hour)
)

// take is called for every task of the forwarder, on its goroutine. It usually passes a dead letter straight to sourceTurns.take, and
// holds it back only if it is late or a round is running.
func (o *deadLetterOrder) take(task *forwardTask) {
	f := o.forwarder
	switch {
	case task.only != nil:
		task.only()
	case task.release != 0:
		o.round(task.release)
	case task.Kind != machine.EffectForward || task.tries > 0 || task.missed:
		f.forward(task)
	case !o.running && !o.late(task):
		f.turns.take(task)
	default:
		task.late = true
		o.arrivals++
		heap.Push(&o.held, heldLetter{task: *task, due: o.due(task), arrival: o.arrivals})
		if !o.running {
			o.running = true
			f.Add(forwardTask{release: releaseNothing})
		}
	}
}

// releaseNothing is earlier than any due time, so a round up to it forwards nothing and only prepares the next round.
const releaseNothing model.Instant = -1

// late reports whether a dead letter was due before the start, or its timer fired late, as in a process that was suspended.
func (o *deadLetterOrder) late(task *forwardTask) bool {
	return task.At-task.Arrived > machine.LateThreshold || o.due(task) < o.forwarder.broker.Replicas.LateMessages.Started()
}

func (o *deadLetterOrder) due(task *forwardTask) model.Instant {
	if source := o.forwarder.broker.Replicas.OfMessage(task.Queue, task.Seq); source != nil {
		return source.State.BrokerTime(task.Arrived)
	}
	return task.Arrived
}

// round forwards what was due up to a time, and prepares the next round.
func (o *deadLetterOrder) round(upTo model.Instant) {
	f := o.forwarder
	for len(o.held) > 0 && o.held[0].due <= upTo && f.Ctx.Err() == nil {
		first := o.held[0]
		heap.Pop(&o.held)
		f.turns.forwardAll(first.task.Queue)
		f.forward(&first.task)
	}
	if len(o.held) == 0 {
		o.held = nil
		o.running = false
		return
	}
	next, behind := o.earliestElsewhere()
	task := forwardTask{release: next}
	// If this node leads the replica that is behind, the tick of CatchUp makes it expire more of its messages.
	if next >= o.held[0].due || behind.Leader.HasSession() && behind.Log.CatchUp(f.Ctx) == nil {
		f.Add(task)
		return
	}
	o.polls++
	f.broker.Clock.AfterFunc(orderPoll, func() { f.Add(task) })
}

// earliestElsewhere returns when the earliest dead letter was due that may precede those in held, and its replica. Without such a dead
// letter the time is model.Never.
func (o *deadLetterOrder) earliestElsewhere() (due model.Instant, in *replica.Replica) {
	b := o.forwarder.broker
	due = model.Never
	if now := b.Clock.Own(); o.polls == 0 || now-o.pollsBegan > orderPeriod {
		o.polls = 0
		o.pollsBegan = now
	}
	if o.polls >= maxOrderPolls {
		return due, nil
	}
	if !o.caughtUp && b.Replicas.MayLag() {
		o.catchUp()
	}
	for _, r := range b.Replicas.DeadLetterSources() {
		here := r.Leader.HasSession()
		for _, x := range r.Queues.Overdue(b.Replicas.LateMessages.LateBefore()) {
			pending := x.Kind == model.OverdueTimer || x.Kind == model.OverdueDying && !here
			if pending && x.Due < due {
				due = x.Due
				in = r
			}
		}
	}
	return due, in
}

// catchUp waits until the replicas have applied what is committed. Right after a start, a node may not know all queues and messages.
func (o *deadLetterOrder) catchUp() {
	ctx, cancel := context.WithCancel(o.forwarder.Ctx)
	defer cancel()
	defer o.forwarder.broker.Clock.AfterFunc(maxOrderPolls*orderPoll, cancel)()
	replicas := o.forwarder.broker.Replicas
	_ = replicas.AwaitRouting(ctx) // after an error the queues that are known have to suffice
	for _, r := range replicas.DeadLetterSources() {
		_ = r.Log.CatchUp(ctx) // after an error its dead letters may come out of order
	}
	o.caughtUp = true
}

type heldLetter struct {
	task    forwardTask
	due     model.Instant // on the broker's clock
	arrival uint64
}

// heldLetters is a heap by due time, and then by arrival.
type heldLetters []heldLetter

func (h heldLetters) Len() int      { return len(h) }
func (h heldLetters) Swap(i, j int) { h[i], h[j] = h[j], h[i] }

func (h heldLetters) Less(i, j int) bool {
	return h[i].due < h[j].due || h[i].due == h[j].due && h[i].arrival < h[j].arrival
}

func (h *heldLetters) Push(x any) {
	letter, _ := x.(heldLetter) // take pushes nothing else
	*h = append(*h, letter)
}

// Pop returns nothing, since its caller has read the first element before.
func (h *heldLetters) Pop() any {
	*h = (*h)[:len(*h)-1]
	return nil
}
