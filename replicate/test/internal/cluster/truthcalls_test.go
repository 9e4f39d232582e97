package cluster

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/boursemq/bourse"
)

// This file has the calls of TestEveryCallTellsTheTruthInEveryState: one row for each method of Broker, Subscription and Delivery.

// callRule says what the oracle asks of a call, beyond its three outcomes.
type callRule int

const (
	// reads asks nothing more.
	reads callRule = iota
	// changes needs a quorum for any answer. A success must have its effect, and an error none, unless it matches ErrUnknownOutcome.
	changes
	// settles may succeed without a quorum. It must then have its effect, unless the other nodes have requeued the delivery.
	settles
	// outlasts does not fail for an outage, unless its context ends, and its subscription delivers again afterwards.
	outlasts
	// figures answers without a quorum, and says when it is stale.
	figures
	// endsBroker acks a delivery first. If neither call fails, the ack must hold.
	endsBroker
)

// apiCall is a call of a method.
type apiCall struct {
	method string
	rule   callRule
	do     func(context.Context, *cell) (answer any, _ error) // the answer is compared as text

	shared        bool    // it only reads, and is made for a new, a changed and a deleted queue
	scheduled     bool    // it needs a schedule with the name of its queue
	alwaysAnswers bool    // for figures: even if the node does not know the queue
	fails         error   // the error of one process
	onlyInCluster bool    // one process refuses it, so clusterErr takes the place of that error
	clusterErr    error   // the error of a healthy cluster
	alsoNames     []error // errors of its own that name an outage

	cancelled *cancellation // nil if its context ends only with the timeout of the state
}

func (c apiCall) name() string {
	if c.cancelled == nil {
		return c.method
	}
	return c.method + " cancelled " + c.cancelled.name
}

func (c apiCall) subscribes() bool {
	return !strings.HasPrefix(c.method, "Broker.") || c.rule == endsBroker
}

var apiCalls = slices.Concat(brokerCalls, consumerCalls)

var brokerCalls = []apiCall{
	// Declarations.
	{method: "Broker.Declare", rule: changes, do: func(ctx context.Context, x *cell) (any, error) {
		return nil, x.b.Declare(ctx, bourse.Exchange{Name: x.queue})
	}},
	{method: "Broker.Reconcile", rule: changes, do: func(ctx context.Context, x *cell) (any, error) {
		changes, err := x.b.Reconcile(ctx, bourse.ReconcileOptions{}, truthQueue(x.queue, 9))
		return len(changes), err
	}},
	{method: "Broker.Update", rule: changes, do: func(ctx context.Context, x *cell) (any, error) {
		return nil, x.b.Update(ctx, truthQueue(x.queue, 9))
	}},
	{method: "Broker.Delete", rule: changes, do: func(ctx context.Context, x *cell) (any, error) {
		return nil, x.b.Delete(ctx, bourse.Queue{Name: x.queue})
	}},
	{method: "Broker.DeleteIf", rule: changes, do: func(ctx context.Context, x *cell) (any, error) {
		return nil, x.b.DeleteIf(ctx, bourse.DeleteOnly{IfUnused: true}, bourse.Queue{Name: x.queue})
	}},
	{method: "Broker.CheckContext", rule: reads, shared: true, do: func(ctx context.Context, x *cell) (any, error) {
		return nil, x.b.CheckContext(ctx, truthQueue(x.queue, 7))
	}},
	{method: "Broker.DeclarationsContext", rule: reads, shared: true, do: func(ctx context.Context, x *cell) (any, error) {
		all, err := x.b.DeclarationsContext(ctx)
		return retriesIn(all, x.queue), err
	}},
	{method: "Broker.QueueContext", rule: reads, shared: true, do: func(ctx context.Context, x *cell) (any, error) {
		q, err := x.b.QueueContext(ctx, x.queue)
		return q.MaxRetries, err
	}},
	{method: "Broker.ExchangeContext", rule: reads, shared: true, do: func(ctx context.Context, x *cell) (any, error) {
		e, err := x.b.ExchangeContext(ctx, strings.Replace(x.queue, changedQueue, newQueue, 1))
		return e.Name, err
	}},
	{method: "Broker.DeadLetterQueuesContext", rule: reads, do: func(ctx context.Context, x *cell) (any, error) {
		return x.b.DeadLetterQueuesContext(ctx)
	}},
	{method: "Broker.InboxContext", rule: reads, shared: true, do: func(ctx context.Context, x *cell) (any, error) {
		_, err := x.b.InboxContext(ctx, x.queue)
		return nil, err
	}},

	// Statistics.
	{method: "Broker.Health", rule: figures, alwaysAnswers: true, do: func(_ context.Context, x *cell) (any, error) {
		health := x.b.Health()
		return health.Ready, staleIf(!health.Ready && health.WhyNotReady != "", nil)
	}},
	{method: "Broker.StatsContext", rule: figures, shared: true, alwaysAnswers: true, do: func(ctx context.Context, x *cell) (any, error) {
		s, err := x.b.StatsContext(ctx)
		return figuresIn(s, x.queue, err)
	}},
	{method: "Broker.QueueStatsContext", rule: figures, shared: true, do: func(ctx context.Context, x *cell) (any, error) {
		q, err := x.b.QueueStatsContext(ctx, x.queue)
		return figuresOf(q), staleIf(q.Stale, err)
	}},
	{method: "Broker.CurrentStats", rule: reads, shared: true, do: func(ctx context.Context, x *cell) (any, error) {
		q, err := x.b.CurrentStats(ctx, x.queue)
		return figuresOf(q), staleIf(q.Stale, err)
	}},
	{method: "Broker.ActivityContext", rule: reads, do: func(ctx context.Context, x *cell) (any, error) {
		a, err := x.b.ActivityContext(ctx, x.queue)
		return len(a.Queues), err
	}},
	{method: "Broker.ConsumersContext", rule: reads, do: func(ctx context.Context, x *cell) (any, error) {
		all, err := x.b.ConsumersContext(ctx, consumedQueue)
		return len(all), err
	}},
	{method: "Broker.LargestGroups", rule: reads, shared: true, do: func(ctx context.Context, x *cell) (any, error) {
		all, err := x.b.LargestGroups(ctx, x.queue, 10)
		return len(all), err
	}},
	{method: "Broker.ConfiguredGroups", rule: reads, shared: true, do: func(ctx context.Context, x *cell) (any, error) {
		all, err := x.b.ConfiguredGroups(ctx, x.queue, "", 10)
		return len(all), err
	}},
	{method: "Broker.GroupStats", rule: reads, shared: true, do: func(ctx context.Context, x *cell) (any, error) {
		g, err := x.b.GroupStats(ctx, x.queue, "g")
		return g.Delayed, err
	}},
	{method: "Broker.Clock", rule: reads, do: func(_ context.Context, x *cell) (any, error) {
		return time.Until(x.b.Clock().Now()).Abs() < time.Second, nil
	}},

	// Publishing.
	{method: "Broker.Publish", rule: changes, do: func(ctx context.Context, x *cell) (any, error) {
		return nil, x.b.Publish(ctx, jobFor(x.queue, "more"))
	}},
	{method: "Broker.PublishAsync", rule: changes, do: func(ctx context.Context, x *cell) (any, error) {
		return nil, x.b.PublishAsync(ctx, jobFor(x.queue, "more")).Wait(ctx)
	}},
	{method: "Broker.TryPublish", rule: changes, do: func(ctx context.Context, x *cell) (any, error) {
		confirm, err := x.b.TryPublish(ctx, jobFor(x.queue, "more"))
		if err != nil {
			return nil, err
		}
		return nil, confirm.Wait(ctx)
	}},
	{method: "Broker.PublishBatch", rule: changes, do: func(ctx context.Context, x *cell) (any, error) {
		return nil, x.b.PublishBatch(ctx, []bourse.Message{jobFor(x.queue, "more")})
	}},
	{method: "Broker.PublishAtomic", rule: changes, do: func(ctx context.Context, x *cell) (any, error) {
		return nil, x.b.PublishAtomic(ctx, []bourse.Message{jobFor(x.queue, "more")})
	}},
	{method: "Broker.Enqueue", rule: changes, do: func(ctx context.Context, x *cell) (any, error) {
		return x.b.Enqueue(ctx, x.queue, jobFor(x.queue, "more"))
	}},
	{method: "Broker.Submit", rule: changes, do: func(ctx context.Context, x *cell) (any, error) {
		return x.b.Submit(ctx, x.queue, jobFor(x.queue, "more"))
	}},
	{method: "Broker.SubmitBatch", rule: changes, do: func(ctx context.Context, x *cell) (any, error) {
		return x.b.SubmitBatch(ctx, []bourse.Message{jobFor(x.queue, "more")})
	}},
	{method: "Broker.AwaitRoom", rule: reads, do: func(ctx context.Context, x *cell) (any, error) {
		return nil, x.b.AwaitRoom(ctx)
	}},

	// Reading jobs.
	{method: "Broker.Browse", rule: reads, shared: true, do: func(ctx context.Context, x *cell) (any, error) {
		var ids []string
		for m, err := range x.b.Browse(ctx, x.queue, bourse.BrowseOptions{}) {
			if err != nil {
				return nil, err
			}
			ids = append(ids, m.ID)
		}
		return ids, nil
	}},
	{method: "Broker.Peek", rule: reads, shared: true, do: func(ctx context.Context, x *cell) (any, error) {
		return idOf(x.b.Peek(ctx, x.job(2)))
	}},
	{method: "Broker.Mark", rule: reads, shared: true, do: func(ctx context.Context, x *cell) (any, error) {
		return x.b.Mark(ctx, x.queue)
	}},
	{method: "Broker.Arrivals", rule: reads, shared: true, do: func(ctx context.Context, x *cell) (any, error) {
		a, err := x.b.Arrivals(ctx, x.queue, "", 10)
		return len(a.Messages), err
	}},
	{method: "Broker.Status", rule: reads, shared: true, do: func(ctx context.Context, x *cell) (any, error) {
		s, err := x.b.Status(ctx, x.queue, "second")
		return s.State, err
	}},
	{method: "Broker.Wait", rule: reads, shared: true, do: func(ctx context.Context, x *cell) (any, error) {
		s, err := x.b.Wait(ctx, x.queue, "done")
		return s.State, err
	}},
	{method: "Broker.Jobs", rule: reads, shared: true, do: func(ctx context.Context, x *cell) (any, error) {
		page, err := x.b.Jobs(ctx, bourse.JobQuery{Queues: []string{x.queue}})
		if err == nil && page.Unavailable != nil {
			err = bourse.ErrNoQuorum
		}
		return len(page.Jobs), err
	}},
	{method: "Broker.Job", rule: reads, shared: true, do: func(ctx context.Context, x *cell) (any, error) {
		j, err := x.b.Job(ctx, x.queue, "done")
		return j.State, err
	}},

	// Changing queues and jobs.
	{method: "Broker.Purge", rule: changes, do: func(ctx context.Context, x *cell) (any, error) {
		return x.b.Purge(ctx, x.queue)
	}},
	{method: "Broker.Pause", rule: changes, do: func(ctx context.Context, x *cell) (any, error) {
		return nil, x.b.Pause(ctx, x.queue)
	}},
	{method: "Broker.Resume", rule: changes, do: func(ctx context.Context, x *cell) (any, error) {
		return nil, x.b.Resume(ctx, x.queue)
	}},
	{method: "Broker.PauseGroup", rule: changes, do: func(ctx context.Context, x *cell) (any, error) {
		return nil, x.b.PauseGroup(ctx, x.queue, "g")
	}},
	{method: "Broker.ResumeGroup", rule: changes, do: func(ctx context.Context, x *cell) (any, error) {
		return nil, x.b.ResumeGroup(ctx, x.queue, "g")
	}},
	{method: "Broker.SetGroupLimits", rule: changes, do: func(ctx context.Context, x *cell) (any, error) {
		return nil, x.b.SetGroupLimits(ctx, x.queue, "g", bourse.GroupLimits{Concurrency: 2})
	}},
	{method: "Broker.Cancel", rule: changes, do: func(ctx context.Context, x *cell) (any, error) {
		return nil, x.b.Cancel(ctx, x.job(3))
	}},
	{method: "Broker.Promote", rule: changes, do: func(ctx context.Context, x *cell) (any, error) {
		return nil, x.b.Promote(ctx, x.job(3))
	}},
	{method: "Broker.AbortMessage", rule: changes, do: func(ctx context.Context, x *cell) (any, error) {
		return nil, x.b.AbortMessage(ctx, x.job(3))
	}},
	{method: "Broker.Abort", rule: changes, do: func(ctx context.Context, x *cell) (any, error) {
		return nil, x.b.Abort(ctx, x.queue, "first")
	}},
	{method: "Broker.SetPriority", rule: changes, do: func(ctx context.Context, x *cell) (any, error) {
		return nil, x.b.SetPriority(ctx, x.job(1), 1)
	}},
	{method: "Broker.Reschedule", rule: changes, do: func(ctx context.Context, x *cell) (any, error) {
		return nil, x.b.Reschedule(ctx, x.queue, "first", time.Now().Add(time.Hour))
	}},
	{method: "Broker.Edit", rule: changes, do: func(ctx context.Context, x *cell) (any, error) {
		return nil, x.b.Edit(ctx, x.job(1), func(m *bourse.Message) error {
			m.Body = []byte("edited")
			return nil
		})
	}},
	{method: "Broker.Replay", rule: changes, do: func(ctx context.Context, x *cell) (any, error) {
		return x.b.Replay(ctx, x.queue, bourse.ReplayOptions{})
	}},
	{method: "Broker.EraseJob", rule: changes, do: func(ctx context.Context, x *cell) (any, error) {
		return nil, x.b.EraseJob(ctx, x.queue, "first")
	}},
	{method: "Broker.EraseHistory", rule: changes, do: func(ctx context.Context, x *cell) (any, error) {
		return nil, x.b.EraseHistory(ctx, x.queue)
	}},
	{method: "Broker.PauseSchedule", rule: changes, scheduled: true, do: func(ctx context.Context, x *cell) (any, error) {
		return nil, x.b.PauseSchedule(ctx, x.queue)
	}},
	{method: "Broker.ResumeSchedule", rule: changes, scheduled: true, do: func(ctx context.Context, x *cell) (any, error) {
		return nil, x.b.ResumeSchedule(ctx, x.queue)
	}},
	{method: "Broker.RunSchedule", rule: changes, scheduled: true, do: func(ctx context.Context, x *cell) (any, error) {
		_, err := x.b.RunSchedule(ctx, x.queue)
		return nil, err
	}},

	// Consuming.
	{method: "Broker.Subscribe", rule: changes, do: func(ctx context.Context, x *cell) (any, error) {
		_, err := x.b.Subscribe(ctx, x.queue, bourse.SubscribeOptions{})
		return nil, err
	}},
	{method: "Broker.Get", rule: reads, do: func(ctx context.Context, x *cell) (any, error) {
		return idOfDelivery(x.b.Get(ctx, x.queue))
	}},
	{method: "Broker.WorkOne", rule: settles, do: func(ctx context.Context, x *cell) (any, error) {
		return workOnce(ctx, x, func(ctx context.Context, h bourse.Handler) error {
			return x.b.WorkOne(ctx, x.queue, h, bourse.WorkOptions{})
		})
	}},
	{method: "Broker.Work", rule: settles, do: func(ctx context.Context, x *cell) (any, error) {
		return workOnce(ctx, x, func(ctx context.Context, h bourse.Handler) error {
			return x.b.Work(ctx, x.queue, h, bourse.WorkOptions{})
		})
	}},
	{method: "Broker.WorkQueues", rule: settles, do: func(ctx context.Context, x *cell) (any, error) {
		return workOnce(ctx, x, func(ctx context.Context, h bourse.Handler) error {
			return x.b.WorkQueues(ctx, map[string]int{x.queue: 1}, h, bourse.WorkOptions{})
		})
	}},
	{method: "Broker.StartWork", rule: settles, do: func(ctx context.Context, x *cell) (any, error) {
		return workOnce(ctx, x, func(ctx context.Context, h bourse.Handler) error {
			return awaitWorker(x.b.StartWork(ctx, x.queue, h, bourse.WorkOptions{}))
		})
	}},
	{method: "Broker.StartWorkQueues", rule: settles, do: func(ctx context.Context, x *cell) (any, error) {
		return workOnce(ctx, x, func(ctx context.Context, h bourse.Handler) error {
			return awaitWorker(x.b.StartWorkQueues(ctx, map[string]int{x.queue: 1}, h, bourse.WorkOptions{}))
		})
	}},

	// Operating.
	{method: "Broker.Backup", rule: reads, do: func(ctx context.Context, x *cell) (any, error) {
		return nil, x.b.Backup(ctx, io.Discard)
	}},
	{method: "Broker.Compact", rule: reads, do: func(ctx context.Context, x *cell) (any, error) {
		return nil, x.b.Compact(ctx)
	}},
	{method: "Broker.Disconnect", rule: reads, fails: bourse.ErrNotFound, do: func(ctx context.Context, x *cell) (any, error) {
		return nil, x.b.Disconnect(ctx, "nobody")
	}},
	{
		method: "Broker.RemoveNode", rule: changes, onlyInCluster: true, clusterErr: bourse.ErrNotFound,
		do: func(ctx context.Context, x *cell) (any, error) {
			return nil, x.b.RemoveNode(ctx, x.peer+1<<32)
		},
	},
	{method: "Broker.CancelRemoval", rule: changes, onlyInCluster: true, do: func(ctx context.Context, x *cell) (any, error) {
		return nil, x.b.CancelRemoval(ctx, x.peer)
	}},
	{method: "Broker.SetVoters", rule: changes, onlyInCluster: true, do: func(ctx context.Context, x *cell) (any, error) {
		return nil, x.b.SetVoters(ctx, 3)
	}},
	{method: "Broker.Rebalance", rule: changes, onlyInCluster: true, do: func(ctx context.Context, x *cell) (any, error) {
		return nil, x.b.Rebalance(ctx, x.replicas)
	}},
	{method: "Broker.PauseMoves", rule: changes, onlyInCluster: true, do: func(ctx context.Context, x *cell) (any, error) {
		return nil, x.b.PauseMoves(ctx, true)
	}},
	{method: "Broker.PlanRevival", rule: changes, fails: bourse.ErrInvalid, do: func(ctx context.Context, x *cell) (any, error) {
		_, err := x.b.PlanRevival(ctx, x.queue)
		return nil, err
	}},
	{method: "Broker.Revive", rule: changes, fails: bourse.ErrInvalid, do: func(ctx context.Context, x *cell) (any, error) {
		return nil, x.b.Revive(ctx, x.queue, "no plan")
	}},
	{
		method: "Broker.ReserveStop", rule: changes, alsoNames: []error{bourse.ErrNotSafeToStop, bourse.ErrUnsafeChange},
		do: func(ctx context.Context, x *cell) (any, error) {
			_, err := x.b.ReserveStop(ctx, bourse.StopOptions{})
			return nil, err
		},
	},
	{method: "Broker.Shutdown", rule: endsBroker, do: func(ctx context.Context, x *cell) (any, error) {
		return nil, errors.Join(x.ackIfDelivered(), x.b.Shutdown(ctx))
	}},
	{method: "Broker.Close", rule: endsBroker, do: func(_ context.Context, x *cell) (any, error) {
		return nil, errors.Join(x.ackIfDelivered(), x.b.Close())
	}},
}

// errSaysStale stands for an answer that says what it lacks.
var errSaysStale = errors.New("the answer says that it is stale")

func staleIf(stale bool, err error) error {
	if stale && err == nil {
		return errSaysStale
	}
	return err
}

func figuresOf(q bourse.QueueStats) string { return fmt.Sprint(q.Ready, q.Delayed, q.Acked) }

func figuresIn(s bourse.Stats, queue string, err error) (any, error) {
	i := slices.IndexFunc(s.Queues, func(q bourse.QueueStats) bool { return q.Name == queue })
	if i < 0 {
		return "not listed", staleIf(s.Stale, err)
	}
	return figuresOf(s.Queues[i]), staleIf(s.Queues[i].Stale, err)
}

// retriesIn returns the MaxRetries of a queue, or 0 if it is not declared.
func retriesIn(all []bourse.Declaration, queue string) int {
	for _, d := range all {
		if q, ok := d.(bourse.Queue); ok && q.Name == queue {
			return q.MaxRetries
		}
	}
	return 0
}

func idOf(m *bourse.Browsed, err error) (any, error) {
	if err != nil {
		return nil, err
	}
	return m.ID, nil
}

func idOfDelivery(d *bourse.Delivery, err error) (any, error) {
	if err != nil {
		return nil, err
	}
	return d.ID, nil
}

// job returns the locator of a job by its order of arrival.
func (x *cell) job(seq uint64) bourse.Locator { return bourse.Locator{Queue: x.queue, Seq: seq} }

func (x *cell) ackIfDelivered() error {
	if x.d == nil {
		return nil
	}
	return x.d.Ack()
}

// workOnce lets work handle the job "first", and then stops it. The answer says whether it got that far.
func workOnce(ctx context.Context, x *cell, work func(context.Context, bourse.Handler) error) (any, error) {
	ctx, stop := context.WithCancel(ctx)
	defer stop()
	var handled atomic.Bool
	err := work(ctx, func(_ context.Context, d *bourse.Delivery) error {
		if d.ID != "first" {
			return d.Release(0)
		}
		handled.Store(true)
		stop()
		return nil
	})
	if err != nil || handled.Load() || x.method == "Broker.WorkOne" {
		return handled.Load(), err
	}
	// The context of a Work is its lifetime, so Work returns nil when that ends, as it does at a shutdown. The state must allow either.
	if ctx.Err() != nil {
		return nil, errors.Join(bourse.ErrNoQuorum, ctx.Err())
	}
	return nil, bourse.ErrClosed
}

func awaitWorker(w *bourse.Worker, err error) error {
	if err != nil {
		return err
	}
	<-w.Done()
	return w.Err()
}
