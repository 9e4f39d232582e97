package app

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/logapi"
	"github.com/boursemq/bourse/internal/test/levels"
	"github.com/boursemq/bourse/replicate/internal/seam"
	"github.com/boursemq/bourse/replicate/test/internal/faults/history"
)

// Order tells a process to do something. The verb says which other fields count.
type Order struct {
	ID      int // is repeated in the reply
	Verb    Verb
	Timeout time.Duration // 0 for no timeout

	Mode     Mode          `json:",omitzero"`
	Method   StopMethod    `json:",omitzero"`
	Trap     Trap          `json:",omitzero"`
	Queue    string        `json:",omitzero"`
	Step     string        `json:",omitzero"`
	File     string        `json:",omitzero"`
	Node     uint64        `json:",omitzero"`
	Count    int           `json:",omitzero"`
	Bytes    int           `json:",omitzero"`
	Duration time.Duration `json:",omitzero"`
}

// Verb is a kind of Order.
type Verb string

// These orders get no reply.
const (
	SetMode   Verb = "set mode"
	Stop      Verb = "stop"       // by Method
	StepClock Verb = "step clock" // by Duration
	AckLate   Verb = "ack late"   // ack the delivery number Count of the long job, which must be refused
	DieAt     Verb = "die at"     // this Step of a revival; "": at none
)

// These orders get a reply. The comment of each names the fields that it uses.
const (
	Report        Verb = "report"         // Reply.Status, which needs no other process
	Survey        Verb = "survey"         // the same with Status.Stats, for which other nodes may be asked
	Declare       Verb = "declare"        // the queues of the plan
	Publish       Verb = "publish"        // one message to Queue
	Fill          Verb = "fill"           // Count messages of Bytes to the queue Backlog; Reply.Count says how many were stored
	SetTrap       Verb = "set trap"       // the reply comes when Trap has sprung
	Compact       Verb = "compact"        // the directory
	Leave         Verb = "leave"          // the cluster
	Remove        Verb = "remove"         // Node
	SetVoters     Verb = "set voters"     // to Count
	PauseMoves    Verb = "pause moves"    // if Count is 1, and otherwise resume them
	Revive        Verb = "revive"         // all stopped queues that have a survivor; Reply.Count is their number
	CancelRemoval Verb = "cancel removal" // of Node
	CountLeft     Verb = "count left"     // Reply.Count is the number of messages in Queue
	CountOwn      Verb = "count own"      // Reply.Resources; File gets a heap profile
	ReadKept      Verb = "read kept"      // report the messages of the queues that nobody consumes
	CheckFlows    Verb = "check flows"    // Reply.Count is the number of their steps

	OpenBatch   Verb = "open batch"   // number Count; with a Duration, add all its jobs over that time
	CloseBatch  Verb = "close batch"  // number Count, and wait until it is done
	StickBatch  Verb = "stick batch"  // number Count, with large results and a dead step
	CancelBatch Verb = "cancel batch" // number Count
	BlockStarts Verb = "block starts" // of flows, while the memory is full
	FanOut      Verb = "fan out"      // one large message

	EnqueueUserJobs Verb = "enqueue user jobs" // to Queue: one of the kind Step, if that is set, and Count sound ones

	TopUpSlowLoop  Verb = "top up slow loop" // until it has Count messages
	CountConsumers Verb = "count consumers"  // Reply.Count is the number of those of Queue

	ReserveStop Verb = "reserve stop" // as a preStop hook does

	SetFragile   Verb = "set fragile"   // declare that queue and its companions if Count is 1, and otherwise delete them
	FillFragile  Verb = "fill fragile"  // with jobs that are due after Duration
	WorkFragile  Verb = "work fragile"  // until all its jobs are done; Reply.Count is their number
	TimeConfirms Verb = "time confirms" // Reply.Count is the usual time of one

	SetCanaries Verb = "set canaries" // declare their queues if Count is 1, and otherwise delete them

	Flood       Verb = "flood"        // broadcast Count messages of Bytes within Duration
	ReadArchive Verb = "read archive" // report its messages behind the sequence number Count; Reply.Count is that of the last

	SetFleeting   Verb = "set fleeting"   // declare that queue if Count is 1, and otherwise delete it
	ReceiveSlowly Verb = "receive slowly" // one large job
)

// Reply is the outcome of an order.
type Reply struct {
	ID       int
	Err      string  `json:",omitzero"`
	DiskFull bool    `json:",omitzero"` // the error matches ErrDiskFull
	TimedOut bool    `json:",omitzero"` // the order has failed at its timeout
	Count    int     `json:",omitzero"`
	Status   *Status `json:",omitzero"`

	Resources levels.Resources `json:",omitzero"`
}

// Status is what a process knows about itself.
type Status struct {
	bourse.Health
	Publishing bool // it has not obeyed Mode.Quiet

	// These are for a node.
	Node    uint64
	Cluster logapi.Report
	Inside  seam.State

	Stats *bourse.Stats `json:",omitzero"`
}

func (a *app) takeOrders(ctx context.Context, orders <-chan Order, stop chan<- StopMethod) {
	for {
		var order Order
		select {
		case order = <-orders:
		case <-ctx.Done():
			return
		}
		switch order.Verb {
		case SetMode:
			a.modes.set(order.Mode)
		case StepClock:
			a.clock.step.Add(int64(order.Duration))
		case AckLate:
			a.ackLate(order.Count)
		case DieAt:
			a.dieAt.Store(&order.Step)
		case Stop:
			select {
			case stop <- order.Method:
			default: // it is stopping already
			}
		default:
			a.running.Go(func() { a.answer(ctx, order) })
		}
	}
}

func (a *app) answer(ctx context.Context, order Order) {
	if order.Timeout > 0 {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, order.Timeout)
		defer cancel()
	}
	reply := Reply{ID: order.ID}
	var err error
	if order.Verb == Report {
		reply.Status = a.status()
	} else {
		select {
		case <-a.opened:
			err = a.obey(ctx, order, &reply)
		case <-ctx.Done():
			err = fmt.Errorf("the broker is not open: %w", ctx.Err())
		}
	}
	reply.Err = errorText(err)
	reply.DiskFull = errors.Is(err, bourse.ErrDiskFull)
	reply.TimedOut = err != nil && ctx.Err() != nil
	a.env.Emit(Output{Reply: &reply})
}

func (a *app) obey(ctx context.Context, order Order, reply *Reply) (err error) {
	b := a.broker
	switch order.Verb {
	case Survey:
		reply.Status = a.status()
		stats, err := b.StatsContext(ctx)
		if err != nil {
			return err
		}
		reply.Status.Stats = &stats
	case Declare:
		err = retry(ctx, func() error { return a.declare(ctx) })
	case Publish:
		err = a.publishOne(ctx, order)
	case Fill:
		reply.Count, err = a.fill(ctx, order)
	case SetTrap:
		select {
		case <-a.traps.set(order.Trap):
		case <-ctx.Done():
			err = ctx.Err()
		}
	case Compact:
		err = b.Compact(ctx)
	case Leave:
		err = a.node.Load().Leave(ctx)
	case Remove:
		err = b.RemoveNode(ctx, order.Node)
	case CancelRemoval:
		err = b.CancelRemoval(ctx, order.Node)
	case SetVoters:
		err = b.SetVoters(ctx, order.Count)
	case ReserveStop:
		_, err = b.ReserveStop(ctx, bourse.StopOptions{})
	case PauseMoves:
		err = b.PauseMoves(ctx, order.Count == 1)
	case Revive:
		reply.Count, err = a.revive(ctx)
	case CountLeft:
		var s bourse.QueueStats
		s, err = b.CurrentStats(ctx, order.Queue)
		reply.Count = s.Ready + s.Unacked + s.Delayed + s.Dying
		if order.Queue == DelayQueue && errors.Is(err, bourse.ErrNotFound) {
			err = nil
		}
	case CountOwn:
		reply.Resources, err = countResources(order.File)
	case ReadKept:
		err = errors.Join(a.readKept(ctx), a.readScheduleRuns(ctx))
	case CheckFlows:
		reply.Count, err = a.checkFlows(ctx)
	case OpenBatch:
		err = a.openBatch(ctx, order)
	case CloseBatch:
		err = a.closeBatch(ctx, order.Count)
	case StickBatch:
		err = a.stickBatch(ctx, order.Count)
	case CancelBatch:
		err = a.cancelBatch(ctx, order.Count)
	case BlockStarts:
		err = a.blockStarts(ctx)
	case FanOut:
		err = a.fanOut(ctx, order)
	case EnqueueUserJobs:
		err = a.enqueueUserJobs(ctx, order)
	case TopUpSlowLoop:
		err = a.topUpSlowLoop(ctx, order)
	case CountConsumers:
		var s bourse.QueueStats
		s, err = b.CurrentStats(ctx, order.Queue)
		reply.Count = s.Consumers
	case SetFragile:
		err = a.setFragile(ctx, order.Count == 1)
	case FillFragile:
		err = a.fillFragile(ctx, order.Duration)
	case WorkFragile:
		reply.Count, err = a.workFragile(ctx)
	case TimeConfirms:
		var took time.Duration
		took, err = a.timeConfirms(ctx)
		reply.Count = int(took)
	case SetCanaries:
		err = a.setCanaries(ctx, order.Count == 1)
	case Flood:
		a.flood(ctx, order)
	case ReadArchive:
		reply.Count, err = a.readArchive(ctx, order.Count)
	case SetFleeting:
		err = a.setFleeting(ctx, order.Count == 1)
	case ReceiveSlowly:
		err = a.receiveSlowly(ctx, order)
	default:
		reply.Count, err = a.measure(ctx, order)
	}
	return err
}

func (a *app) publishOne(ctx context.Context, order Order) error {
	m := bourse.Message{RoutingKey: order.Queue, Mandatory: true, Delay: a.Plan.Rules()[order.Queue].Delay}
	if order.Queue == Poison || order.Queue == Fleeting {
		return a.broker.Publish(ctx, m)
	}
	p := &publication{Message: m, name: fmt.Sprint(a.Process, "-", order.ID), queues: []string{order.Queue}}
	p.Body = bodyOf(p.name)
	a.emitFor(p, history.Tried, "")
	_, err := a.attempt(ctx, stream{method: Enqueue, targets: p.queues}, []*publication{p})
	return err
}

func (a *app) status() *Status {
	s := &Status{Publishing: true}
	s.WhyNotReady = "the broker is not open"
	select {
	case <-a.opened:
		s.Health = a.broker.Health()
		s.Publishing = a.publishing.Load() > 0
	default:
	}
	if node := a.node.Load(); node != nil {
		s.Node = node.Node()
		s.Cluster = node.Report()
		s.Inside = seam.Inspect(node)
	}
	return s
}
