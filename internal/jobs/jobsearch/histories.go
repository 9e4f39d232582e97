package jobsearch

import (
	"context"
	"slices"

	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/model"
)

// history is the finished jobs of one shard, newest first.
type history struct {
	queue  string
	shard  model.QueueID
	read   []backend.Job
	before backend.JobPosition // all unread jobs are older; zero: there are none
}

// bound returns the position that follows the next job of h, or a later one.
func (h *history) bound() backend.JobPosition {
	if len(h.read) == 0 {
		return h.before
	}
	p := h.read[0].Finished()
	p.Serial++
	return p
}

// readHistories merges the finished jobs before a position. It returns the position for the next call, or zero at the end.
func (s *Search) readHistories(ctx context.Context, before backend.JobPosition) (none backend.JobPosition, _ error) {
	all, err := s.openHistories(ctx, before)
	if err != nil || len(all) == 0 {
		return none, err
	}
	// What a history has read beyond the others is wasted at the end of the call, so each reads only a share of it at a time.
	const least = 8
	scan := min(max(s.budget/(4*len(all)), least), backend.MaxJobScan)
	limit := max(s.limit/len(all), min(s.limit, least))
	for {
		h := slices.MaxFunc(all, func(a, b *history) int { return a.bound().Compare(b.bound()) })
		switch {
		case h.bound() == none, s.isFull() && (len(h.read) == 0 || len(s.page.Jobs) > 0):
			return h.bound(), nil
		case len(h.read) > 0:
			s.add(&h.read[0])
			h.read = h.read[1:]
		default:
			if err := s.fill(ctx, h, limit, scan); err != nil {
				return none, err
			}
		}
	}
}

func (s *Search) fill(ctx context.Context, h *history, limit, scan int) error {
	found, err := s.ask(ctx, backend.JobSearch{Queue: h.queue, Finished: h.shard, Before: h.before, Limit: limit, Scan: scan})
	h.read = found.Jobs
	h.before = found.Before
	return err
}

// openHistories returns the histories that have a job before a position.
func (s *Search) openHistories(ctx context.Context, before backend.JobPosition) (all []*history, _ error) {
	if !s.Filter.Wants(backend.JobDone, backend.JobDead, backend.JobCancelled) {
		return nil, nil
	}
	for _, name := range s.sources() {
		for _, def := range s.Topology.QueuesOf(name) {
			// What has finished in a dead-letter queue is no finished job of its source, but belongs to the record of that job.
			if !def.KeepsHistory() || !s.isNamed(name) && s.Filter.ID == "" {
				continue
			}
			h := &history{queue: name, shard: def.ID, before: before}
			if err := s.fill(ctx, h, 1, 0); err != nil {
				return nil, err
			}
			if h.before != (backend.JobPosition{}) {
				all = append(all, h)
			}
		}
	}
	return all, nil
}
