package bourse

// This file has the names that other names have replaced. They keep working. Only the field StatusMemory.List stands elsewhere.

import (
	"cmp"
	"context"
	"fmt"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/logapi"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/topology"
)

// Check is CheckContext without a context. A cluster node confirms a mismatch with a majority, and returns ErrNoQuorum if it reaches none
// within a few seconds. It may return nil for a declaration that another node has changed or deleted just now, or while this node was down
// or cut off.
//
// Deprecated: Use [Broker.CheckContext], which confirms a match too.
func (b *Broker) Check(declarations ...Declaration) error {
	return b.CheckContext(backend.LocalView(context.Background()), declarations...)
}

// Declarations is DeclarationsContext without a context. A cluster node returns its local view, which is empty or outdated while the node
// starts or is cut off.
//
// Deprecated: Use [Broker.DeclarationsContext], which returns an error in place of an outdated result.
func (b *Broker) Declarations() []Declaration {
	return declarationsOf(b.latestTopology(), b.backend.Session())
}

// Queue returns the declaration of a queue with its defaults filled in, or false if there is none. Use it as the basis for an Update.
// A cluster node goes by its local view, as for Declarations.
//
// Deprecated: Use [Broker.QueueContext], which tells a missing queue from a failed query.
func (b *Broker) Queue(name string) (Queue, bool) {
	t := b.latestTopology()
	return queueIn(t, name)
}

// Exchange returns the declaration of an exchange, or false if there is none. A cluster node returns its local view.
//
// Deprecated: Use [Broker.ExchangeContext], which tells a missing exchange from a failed query.
func (b *Broker) Exchange(name string) (Exchange, bool) {
	t := b.latestTopology()
	d, ok := t.Exchange(name)
	return exchangeOf(d), ok
}

// DeadLetterQueues is DeadLetterQueuesContext without a context. A cluster node goes by its local view, as for Declarations.
//
// Deprecated: Use [Broker.DeadLetterQueuesContext], which returns an error in place of an outdated result.
func (b *Broker) DeadLetterQueues() map[string][]string {
	t := b.latestTopology()
	return b.deadLetterQueuesIn(t)
}

// Inbox returns the inbox of a queue. Errors: ErrNotFound, an *InvalidError if Queue.Inbox is not set, or ErrNoQuorum as for Check.
//
// Deprecated: Use [Broker.InboxContext], which does not go by an outdated view of a cluster.
func (b *Broker) Inbox(queue string) (*Inbox, error) {
	return b.InboxContext(backend.LocalView(context.Background()), queue)
}

// Stats returns a snapshot of the broker. It briefly blocks each queue, so call it every few seconds rather than for each message.
//
// If the server of a remote broker does not answer within 5 seconds, the result is empty.
//
// Deprecated: Use [Broker.StatsContext], which returns an error in place of an empty result.
func (b *Broker) Stats() Stats {
	ctx, cancel := b.backend.Briefly(context.Background())
	defer cancel()
	s, _ := b.backend.Stats(ctx)
	return b.statsOf(&s)
}

// QueueStats returns a snapshot of one queue, or false if it does not exist. A cluster node goes by its local view, as for Declarations.
//
// If the server of a remote broker does not answer within 5 seconds, the result is false.
//
// Deprecated: Use [Broker.QueueStatsContext], which tells a missing queue from a failed query.
func (b *Broker) QueueStats(queue string) (QueueStats, bool) {
	ctx, cancel := b.backend.Briefly(context.Background())
	defer cancel()
	q, err := b.backend.QueueStats(ctx, queue)
	return queueStatsOf(&q), err == nil
}

// Activity returns the counters and latencies of the broker and of the named queues. Like Stats, it briefly blocks each queue.
//
// If the server of a remote broker does not answer within 5 seconds, the result is empty.
//
// Deprecated: Use [Broker.ActivityContext], which returns an error in place of an empty result.
func (b *Broker) Activity(queues ...string) Activity {
	ctx, cancel := b.backend.Briefly(context.Background())
	defer cancel()
	a, _ := b.backend.Activity(ctx, queues)
	t := b.latestTopology()
	return b.activityOf(&a, t, len(queues))
}

// Consumers returns the subscriptions of a queue on all nodes, oldest first and shard by shard. An unknown queue has none. A cluster node
// goes by its local view, as for Declarations.
//
// If the server of a remote broker does not answer within 5 seconds, the result is empty.
//
// Deprecated: Use [Broker.ConsumersContext], which returns an error in place of an empty result.
func (b *Broker) Consumers(queue string) []ConsumerStats {
	ctx, cancel := b.backend.Briefly(context.Background())
	defer cancel()
	all, _ := b.backend.Consumers(backend.LocalView(ctx), queue)
	return convertEach(all, consumerStatsOf)
}

// Find returns the first message with the given Message.ID in the order of Browse, or ErrNotFound. It scans the queue.
//
// Deprecated: Use [Broker.Job]. It also finds a job that has left the queue, which JobRecord.Finished or the Queue of its Locator shows.
// [Broker.Peek] returns the Browsed for that Locator.
func (b *Broker) Find(ctx context.Context, queue, id string) (*Browsed, error) {
	m, err := b.search(ctx, queue, id, BrowseOptions{})
	if err != nil {
		return nil, errorf("find %.255q in %.255q: %w", id, queue, err)
	}
	return m, nil
}

// Finished lists the outcomes that a queue retains, newest first, across all its shards. It lists the jobs that arrived while the queue had
// StatusMemory.List, and only the latest of several jobs with the same ID. Every outcome that it reports is durable. It reads no message
// from disk.
//
// One call looks at no more than 4,096 outcomes of each shard, so with a filter a page may be short or empty before the end. Next is valid
// at any node and after a restart.
//
// Errors: an *InvalidError, also if the queue has no StatusMemory.List; ErrNotFound, ErrClosed, ErrStorage, ErrNoQuorum or ctx.Err().
//
// Deprecated: Use [Broker.Jobs] with JobQuery.States. It lists the finished jobs that Queue.History keeps, with their arguments and
// attempts. In a queue that cannot have a history, because it is Transient or must not keep arguments, use [Broker.Status] for each ID.
func (b *Broker) Finished(ctx context.Context, queue string, opts FinishedOptions) (FinishedJobs, error) {
	var page backend.FinishedPage
	r, err := opts.request(queue)
	if err == nil {
		page, err = b.backend.Finished(ctx, r)
	}
	if err != nil {
		return FinishedJobs{}, errorf("finished jobs of %.255q: %w", queue, err)
	}
	var names *topology.Topology
	all := FinishedJobs{Jobs: make([]FinishedJob, len(page.Jobs))}
	for i, j := range page.Jobs {
		if names == nil && len(j.Status.Where) > 0 {
			names, err = b.backend.Topology(ctx)
			if err != nil {
				return FinishedJobs{}, errorf("finished jobs of %.255q: %w", queue, err)
			}
		}
		all.Jobs[i] = FinishedJob{j.ID, j.Kind, statusOf(&backend.Tracked{Status: j.Status, Offset: j.Offset}, names)}
	}
	if p := page.Next; p != (model.ListPosition{}) {
		all.Next = fmt.Sprintf(finishedCursor, p.At, p.High, p.Low)
	}
	return all, nil
}

// FinishedOptions select the jobs that Finished returns. The zero value selects the newest DefaultFinished.
//
// Deprecated: Use [JobQuery].
type FinishedOptions struct {
	State JobState // only JobDone, JobDead or JobCancelled; "": all three
	Kind  string   // only jobs with this Kind.Name; "": all
	Limit int      // maximum number of jobs in the page
	After string   // the Next of an earlier page of the queue
}

// The default and the maximum of FinishedOptions.Limit.
//
// Deprecated: JobQuery.Limit has the same default and maximum.
const (
	DefaultFinished = 100
	MaxFinished     = 1000
)

// FinishedJob is a job that has left its queue.
//
// Deprecated: Use [JobRecord].
type FinishedJob struct {
	ID     string `json:"id"`
	Kind   string `json:"kind,omitzero"` // empty for a step of a flow; flow.Steps has its kind
	Status Status `json:"status"`
}

// FinishedJobs is a page of Broker.Finished.
//
// Deprecated: Use [JobPage].
type FinishedJobs struct {
	Jobs []FinishedJob `json:"jobs"`
	Next string        `json:"next,omitzero"` // for FinishedOptions.After; "" at the end
}

const finishedCursor = "%x.%x.%x"

func (opts FinishedOptions) request(queue string) (backend.FinishedRequest, error) {
	fate, ok := map[JobState]model.Fate{
		"": 0, JobDone: model.FateDone, JobDead: model.FateDead, JobCancelled: model.FateCancelled,
	}[opts.State]
	r := backend.FinishedRequest{
		Queue: queue, Only: model.ListFilter{Fate: fate, Kind: opts.Kind}, Before: model.ListEnd,
		Limit: cmp.Or(opts.Limit, DefaultFinished),
	}
	if !ok {
		return r, engine.Invalid("FinishedOptions.State", "is %.64q, want %q, %q or %q", opts.State, JobDone, JobDead, JobCancelled)
	}
	if p := &r.Before; opts.After != "" {
		_, err := fmt.Sscanf(opts.After, finishedCursor, &p.At, &p.High, &p.Low)
		if err != nil || fmt.Sprintf(finishedCursor, p.At, p.High, p.Low) != opts.After {
			return r, engine.Invalid("FinishedOptions.After", "is not a Next that Finished returned")
		}
	}
	return r, r.Check()
}

// MaxResultBytes is the limit of Delivery.SetResult while a server or a member of the cluster is of an earlier release.
//
// Deprecated: Use [ResultBytesLimit].
const MaxResultBytes = 4 << 10

// Placement is an alias that only custom engines need.
//
// Deprecated: Use [logapi.Placement].
type Placement = logapi.Placement

// Log is an alias that only custom engines need.
//
// Deprecated: Use [logapi.Log].
type Log = logapi.Log

// Proposal is an alias that only custom engines need.
//
// Deprecated: Use [logapi.Proposal].
type Proposal = logapi.Proposal

// Ref is an alias that only custom engines need.
//
// Deprecated: Use [logapi.Ref].
type Ref = logapi.Ref

// Answer is an alias that only custom engines need.
//
// Deprecated: Use [logapi.Answer].
type Answer = logapi.Answer

// Entry is an alias that only custom engines need.
//
// Deprecated: Use [logapi.Entry].
type Entry = logapi.Entry

// Bodies is an alias that only custom engines need.
//
// Deprecated: Use [logapi.Bodies].
type Bodies = logapi.Bodies

// Machine is an alias that only custom engines need.
//
// Deprecated: Use [logapi.Machine].
type Machine = logapi.Machine

// These values of Placement are aliases that only custom engines need.
//
// Deprecated: Use [logapi.OneShard] and [logapi.ShardPerQueue].
const (
	OneShard      = logapi.OneShard
	ShardPerQueue = logapi.ShardPerQueue
)
