// Package finished lists the outcomes that a queue with Status.List retains, for the HTTP API and the command "bourse finished".
package finished

import (
	"cmp"
	"context"
	"fmt"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/errtext"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/topology"
)

// DefaultLimit is the default of Options.Limit.
const DefaultLimit = 100

// Options select the jobs that List returns.
type Options struct {
	State bourse.JobState // only JobDone, JobDead or JobCancelled; "": all three
	Kind  string          // only jobs with this Kind.Name; "": all
	Limit int             // maximum number of jobs in the page, at most backend.MaxFinished
	After string          // the Next of an earlier page of the queue
}

// Job is a job that has left its queue.
type Job struct {
	ID     string
	Kind   string // empty for a step of a flow
	Status bourse.Status
}

// Page is a result of List.
type Page struct {
	Jobs []Job
	Next string // for Options.After; "" at the end
}

// List returns the outcomes of a queue, newest first, across all its shards. It lists the jobs that arrived while the queue had
// Status.List, and only the latest of several jobs with the same ID. Every outcome that it reports is durable.
//
// One call looks at no more than 4,096 outcomes of each shard, so with a filter a page may be short or empty before the end. Next is valid
// at any node and after a restart.
func List(ctx context.Context, b backend.Broker, queue string, opts Options) (Page, error) {
	page, err := list(ctx, backend.PartsOf(b).Backend, queue, opts)
	if err != nil {
		return Page{}, errtext.Errorf("bourse: finished jobs of %.255q: %w", queue, err)
	}
	return page, nil
}

func list(ctx context.Context, from backend.Backend, queue string, opts Options) (Page, error) {
	r, err := opts.request(queue)
	if err != nil {
		return Page{}, err
	}
	found, err := from.Finished(ctx, r)
	if err != nil {
		return Page{}, err
	}
	var names *topology.Topology
	page := Page{Jobs: make([]Job, len(found.Jobs))}
	for i, j := range found.Jobs {
		if names == nil && len(j.Status.Where) > 0 {
			names, err = from.Topology(ctx)
			if err != nil {
				return Page{}, err
			}
		}
		status, _ := backend.StatusOf(&backend.Tracked{Status: j.Status, Offset: j.Offset}, names).(bourse.Status)
		page.Jobs[i] = Job{ID: j.ID, Kind: j.Kind, Status: status}
	}
	if p := found.Next; p != (model.ListPosition{}) {
		page.Next = fmt.Sprintf(cursorFormat, p.At, p.High, p.Low)
	}
	return page, nil
}

const cursorFormat = "%x.%x.%x"

var fates = map[bourse.JobState]model.Fate{
	"": 0, bourse.JobDone: model.FateDone, bourse.JobDead: model.FateDead, bourse.JobCancelled: model.FateCancelled,
}

func (opts Options) request(queue string) (backend.FinishedRequest, error) {
	fate, ok := fates[opts.State]
	r := backend.FinishedRequest{
		Queue: queue, Only: model.ListFilter{Fate: fate, Kind: opts.Kind}, Before: model.ListEnd, Limit: cmp.Or(opts.Limit, DefaultLimit),
	}
	if !ok {
		return r, engine.Invalid("FinishedOptions.State", "is %.64q, want done, dead or cancelled", opts.State)
	}
	if p := &r.Before; opts.After != "" {
		_, err := fmt.Sscanf(opts.After, cursorFormat, &p.At, &p.High, &p.Low)
		if err != nil || fmt.Sprintf(cursorFormat, p.At, p.High, p.Low) != opts.After {
			return r, engine.Invalid("FinishedOptions.After", "is not the cursor of an earlier page")
		}
	}
	return r, r.Check()
}
