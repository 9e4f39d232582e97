package outbox

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/model"
)

// sendSeparately publishes jobs whose queues share no log, as in a cluster, and those for which PublishAtomic would not report a duplicate.
// Each call of the broker gets at most one job of a lane, which keeps the order. A fan-out can now reach some of its queues and not others,
// and a publish can block. So a job is only published if its queues seem to have room. It returns false as send does.
func (a *attempt) sendSeparately(ctx context.Context, jobs []*job) bool {
	for jobs = a.open(jobs); len(jobs) > 0; jobs = a.open(jobs) {
		var wave []*job
		lanes := map[int64]bool{}
		room := room{attempt: a, queues: map[string]*bourse.QueueStats{}}
		for _, j := range jobs {
			if j.lane != 0 && lanes[j.lane] {
				continue
			}
			lanes[j.lane] = true
			if err := room.reserve(ctx, j); err == nil {
				wave = append(wave, j)
			} else if !a.settle(ctx, j, err) {
				return false
			} else if isFault(err) {
				break
			}
		}
		if len(wave) > 0 && !a.sendWave(ctx, wave) {
			return false
		}
	}
	return true
}

func (a *attempt) sendWave(ctx context.Context, wave []*job) (settled bool) {
	if a.relay.leaseExpired() {
		return false
	}
	var results []backend.Submitted
	_ = publish(ctx, wave, func(ctx context.Context, ms []bourse.Message) error {
		results = a.relay.parts.SubmitBatch(ctx, ms)
		return nil // each result has its own error
	})
	settled = true
	for i, j := range wave {
		j.addedTo = results[i].AddedTo
		a.relay.partial.note(j, results[i].Err, a.relay.timers.Time())
		settled = a.settle(ctx, j, results[i].Err) && settled
	}
	return settled
}

// room estimates whether the jobs of one wave fit into their queues.
type room struct {
	attempt *attempt
	queues  map[string]*bourse.QueueStats // with the jobs that have reserved room
}

// reserve returns the error that publishing j would probably have.
func (r *room) reserve(ctx context.Context, j *job) error {
	relay := r.attempt.relay
	if err := relay.partial.waiting(j, relay.timers.Time()); err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, publishTimeout)
	defer cancel()
	var limited []*bourse.QueueStats
	for _, id := range j.targets {
		def, _ := r.attempt.topology.QueueByID(id)
		q, err := r.check(ctx, j, &def)
		if err != nil {
			return err
		}
		if q != nil {
			limited = append(limited, q)
		}
	}
	for _, q := range limited {
		q.Length++
		q.LengthBytes += j.size
	}
	return nil
}

// check returns the statistics of a queue if it has a length limit, and an error if j does not fit.
func (r *room) check(ctx context.Context, j *job, def *model.QueueDef) (*bourse.QueueStats, error) {
	name := def.DeclaredName()
	refused := func(err error) error {
		return &bourse.RejectedError{Refusals: []bourse.Refusal{{Queue: name, Err: err}}}
	}
	if def.MaxBytes > 0 && int64(len(j.message.Body)) > def.MaxBytes && !def.StrictLimits {
		return nil, refused(engine.Invalid("Message.Body", "%d bytes, and Queue.MaxBytes is %d", len(j.message.Body), def.MaxBytes))
	}
	if def.GroupMaxMessages > 0 && j.message.GroupID != "" { // a wave has one job of each lane, so there is nothing to reserve
		group, err := r.attempt.relay.broker.GroupStats(ctx, name, j.message.GroupID)
		if isFault(err) {
			return nil, err
		}
		if int64(group.Backlog) >= def.GroupMaxMessages {
			return nil, refused(bourse.ErrGroupFull)
		}
	}
	if !def.Limited() || def.Evicts() {
		return nil, nil
	}
	q := r.queues[name]
	if q == nil {
		stats, err := r.attempt.relay.broker.QueueStatsContext(ctx, name)
		if isFault(err) {
			return nil, err
		}
		q = &stats // after any other error it has no limits, and the publish finds out
		r.queues[name] = q
	}
	if q.MaxMessages > 0 && int64(q.Length) >= q.MaxMessages || q.MaxBytes > 0 && q.Length > 0 && q.LengthBytes+j.size > q.MaxBytes {
		return nil, refused(bourse.ErrQueueFull)
	}
	return q, nil
}

// partialStores remembers the rows that reached only some of their queues although room expected otherwise. Their backoff doubles without
// the usual limit, since a queue that does not know their stamps gets a copy with each try.
type partialStores struct {
	mu   sync.Mutex // guards rows; leaf lock
	rows map[string]partialStore
}

type partialStore struct {
	err   error
	until time.Time
	pause time.Duration
}

const (
	maxPartialStores = 10_000
	maxPartialPause  = time.Hour
)

// note takes the outcome of publishing j.
func (p *partialStores) note(j *job, err error, now time.Time) {
	p.mu.Lock()
	defer p.mu.Unlock()
	rejected, _ := errors.AsType[*bourse.RejectedError](err)
	partial := rejected != nil && rejected.Stored > 0 || len(j.targets) > 1 && errors.Is(err, bourse.ErrUnknownOutcome)
	if !partial {
		delete(p.rows, string(j.id))
		return
	}
	pause := min(max(2*p.rows[string(j.id)].pause, time.Second), maxPartialPause)
	if p.rows == nil || len(p.rows) >= maxPartialStores {
		p.rows = map[string]partialStore{}
	}
	p.rows[string(j.id)] = partialStore{err: err, until: now.Add(pause), pause: pause}
}

// waiting returns the last error of j during its backoff, and otherwise nil.
func (p *partialStores) waiting(j *job, now time.Time) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	if last := p.rows[string(j.id)]; now.Before(last.until) {
		return last.err
	}
	return nil
}
