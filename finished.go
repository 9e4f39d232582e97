package bourse

import (
	"cmp"
	"context"
	"fmt"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/topology"
)

// The default and the maximum of FinishedOptions.Limit.
const (
	DefaultFinished = 100
	MaxFinished     = 1000
)

// FinishedOptions select the jobs that Finished returns. The zero value selects the newest DefaultFinished.
type FinishedOptions struct {
	State JobState // only JobDone, JobDead or JobCancelled; "": all three
	Kind  string   // only jobs with this Kind.Name; "": all
	Limit int      // maximum number of jobs in the page
	After string   // the Next of an earlier page of the queue
}

// FinishedJob is a job that has left its queue.
type FinishedJob struct {
	ID     string `json:"id"`
	Kind   string `json:"kind,omitzero"` // empty for a step of a flow; flow.Steps has its kind
	Status Status `json:"status"`
}

// FinishedJobs is a page of Broker.Finished.
type FinishedJobs struct {
	Jobs []FinishedJob `json:"jobs"`
	Next string        `json:"next,omitzero"` // for FinishedOptions.After; "" at the end
}

// Finished lists the outcomes that a queue retains, newest first, across all its shards. It lists the jobs that arrived while the queue had
// StatusMemory.List, and only the latest of several jobs with the same ID. Every outcome that it reports is durable. It reads no message
// from disk.
//
// One call looks at no more than 4,096 outcomes of each shard, so with a filter a page may be short or empty before the end. Next is valid
// at any node and after a restart.
//
// Errors: an *InvalidError, also if the queue has no StatusMemory.List; ErrNotFound, ErrClosed, ErrStorage, ErrNoQuorum or ctx.Err().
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
