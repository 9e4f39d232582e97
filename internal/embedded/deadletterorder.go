package embedded

import (
	"container/heap"
	"context"
	"time"

	"github.com/boursemq/bourse/internal/embedded/replica"
	"github.com/boursemq/bourse/internal/machine"
	"github.com/boursemq/bourse/internal/model"
)

// deadOrder holds back the dead letters that became due during downtime, and forwards them in the order in which they were due. Machines
// find them queue by queue and in steps, and other nodes forward those of other Raft groups. Dead letters that come meanwhile wait behind
// them. It is owned by the forwarder's goroutine.
//
// It works in rounds. A round first finds the earliest time that is still overdue somewhere else than in the forwarder, and then adds a
// task for itself. When that task is run, all dead letters from before that time are in held, and can go.
type deadOrder struct {
	forwarder *forwarder
	held      heldLetters
	arrivals  uint64 // tasks ever held
	running   bool   // a task for a round is on its way
	caughtUp  bool   // the replicas have applied what was committed before the start

	polls      int           // since pollsBegan
	pollsBegan model.Instant // on the node's own clock
}

// The forwarder waits for other nodes for at most 10 seconds in an hour. After that their dead letters, which may be stuck at a full queue,
// no longer hold up its own.
const (
	orderPoll      = 10 * time.Millisecond
	mostOrderPolls = 1000
	orderPeriod    = model.Instant(time.Hour)
)

// take runs or holds a task.
func (o *deadOrder) take(task *forwardTask) {
	f := o.forwarder
	switch {
	case task.reached != nil:
		close(task.reached)
	case task.release != 0:
		o.round(task.release)
	case task.Kind != machine.EffectForward || task.tries > 0 || task.missed:
		f.forward(task)
	case !o.running && !o.late(task):
		f.forward(task)
	default:
		o.arrivals++
		heap.Push(&o.held, heldLetter{task: *task, due: o.due(task), arrival: o.arrivals})
		if !o.running {
			o.running = true
			f.Add(forwardTask{release: releaseNothing})
		}
	}
}

// releaseNothing is before all times.
const releaseNothing model.Instant = -1

// late reports whether a dead letter was due before the start, or its timer fired late, as in a process that was suspended.
func (o *deadOrder) late(task *forwardTask) bool {
	return task.At-task.Arrived > machine.LateThreshold || o.due(task) < o.forwarder.node.Placement.Latecomers.Started()
}

func (o *deadOrder) due(task *forwardTask) model.Instant {
	if source := o.forwarder.node.Placement.Holding(task.Queue, task.Seq); source != nil {
		return source.State.BrokerTime(task.Arrived)
	}
	return task.Arrived
}

// round forwards what was due up to a time, and prepares the next round.
func (o *deadOrder) round(upTo model.Instant) {
	f := o.forwarder
	for len(o.held) > 0 && o.held[0].due <= upTo && f.Ctx.Err() == nil {
		first := o.held[0]
		heap.Pop(&o.held)
		f.forward(&first.task)
	}
	if len(o.held) == 0 {
		o.held = nil
		o.running = false
		return
	}
	next, behind := o.earliestElsewhere()
	task := forwardTask{release: next}
	if next >= o.held[0].due || behind.Leader.HasSession() && behind.Log.CatchUp(f.Ctx) == nil { // the tick fires more of its timers
		f.Add(task)
		return
	}
	o.polls++
	f.node.Clock.AfterFunc(orderPoll, func() { f.Add(task) })
}

// earliestElsewhere returns when the earliest dead letter was due that may precede those in held, and its replica. Without such a dead
// letter the time is model.Never.
func (o *deadOrder) earliestElsewhere() (due model.Instant, in *replica.Replica) {
	n := o.forwarder.node
	due = model.Never
	if now := n.Clock.Own(); o.polls == 0 || now-o.pollsBegan > orderPeriod {
		o.polls = 0
		o.pollsBegan = now
	}
	if o.polls >= mostOrderPolls {
		return due, nil
	}
	sources := n.Placement.DeadLetterSources()
	if !o.caughtUp && n.Placement.MayLag() {
		o.catchUp(sources)
	}
	for _, r := range sources {
		here := r.Leader.HasSession()
		for _, x := range r.Queues.Overdue(n.Placement.Latecomers.LateBefore()) {
			pending := x.Kind == model.OverdueTimer || x.Kind == model.OverdueDying && !here
			if pending && x.Due < due {
				due = x.Due
				in = r
			}
		}
	}
	return due, in
}

// catchUp waits until the replicas know their messages, which right after a start a follower may not.
func (o *deadOrder) catchUp(sources []*replica.Replica) {
	ctx, cancel := context.WithCancel(o.forwarder.Ctx)
	defer cancel()
	defer o.forwarder.node.Clock.AfterFunc(mostOrderPolls*orderPoll, cancel)()
	for _, r := range sources {
		_ = r.Log.CatchUp(ctx) // its dead letters then come out of order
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
