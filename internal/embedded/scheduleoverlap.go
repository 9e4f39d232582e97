package embedded

import (
	"context"
	"slices"
	"time"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/embedded/commandlog"
	"github.com/boursemq/bourse/internal/model"
)

// Schedule.SkipIfUnfinished looks its jobs up by id, so it needs Queue.Status. A scan would hold up all schedules, and could miss a job
// that changes its state meanwhile.

// overlapTimeout bounds how long the other schedules wait for that lookup, if a Raft group does not answer.
const overlapTimeout = 5 * time.Second

// checkOverlapQueue refuses a schedule whose queue is known to lack Queue.Status. ds is what is declared together with it.
func (b *Broker) checkOverlapQueue(s *model.Schedule, ds []model.Declaration) error {
	if !s.SkipIfUnfinished || s.Message.Exchange != "" {
		return nil
	}
	have, known := b.Routes.Load().Named(s.Message.RoutingKey)
	tracks := known && have.Status.Window != 0
	for _, d := range ds {
		if q, ok := d.(model.Settings); ok && q.Name == s.Message.RoutingKey {
			known = true
			tracks = tracks || q.Status.Window != 0
		}
	}
	if known && !tracks {
		return engine.Invalid("Schedule.SkipIfUnfinished", "needs the status of jobs; set Status.Window for the queue %q", s.Message.RoutingKey)
	}
	return nil
}

// skipIfUnfinished turns r into a skipped run if a queue of the schedule still has its last job.
func (r *scheduleRun) skipIfUnfinished(a *model.ScheduleState) error {
	b := r.scheduler.broker
	if a.LastJob == "" && a.Last != 0 { // the setting is newer than that run
		a.LastJob = a.RunMessage(a.Last, r.shown).ID
	}
	jobs := a.AwaitedJobs()
	if err := b.Replicas.AwaitRouting(r.scheduler.Ctx); err != nil {
		return err
	}
	t := b.Routes.Load()
	targets, _ := t.RouteMessage(&a.Message) // an unroutable run is counted as such
	for _, target := range targets {
		for _, id := range jobs {
			unfinished, err := r.hasJob(t.NameOf(target), id)
			if err != nil {
				return err
			}
			if unfinished {
				r.skip(id)
				return nil
			}
		}
	}
	return nil
}

// hasJob reports whether a job waits or runs in a queue.
func (r *scheduleRun) hasJob(queue, id string) (bool, error) {
	b := r.scheduler.broker
	ctx, cancel := context.WithCancel(r.scheduler.Ctx)
	defer cancel()
	stop := b.Clock.AfterFunc(overlapTimeout, cancel)
	defer stop()
	shards, err := b.findAll(ctx, queue)
	if err != nil {
		return false, err
	}
	if slices.ContainsFunc(shards, func(q located) bool { return q.replica.Log.Stalled() }) {
		return false, commandlog.ErrStalled
	}
	job, err := b.Track(ctx, queue, id, true) // an ack that a crash can undo has not finished the job
	if err != nil {
		return false, err
	}
	if !job.Tracks && r.scheduler.untracked.First(queue) {
		b.Log.Warn("the runs of a schedule may overlap despite SkipIfUnfinished, since a queue keeps no status of jobs",
			"schedule", r.name, "queue", queue, "cure", "Queue.Status")
	}
	return job.Position.State != 0 && job.Position.State != model.StateDying, nil
}

func (r *scheduleRun) skip(unfinished string) {
	r.command.Outcome = model.OutcomeOverlap
	r.command.RunAt = 0
	r.command.Skipped++
	if r.scheduler.unfinished.First(unfinished) {
		r.scheduler.broker.Log.Info("a schedule skips its runs until its last job has finished", "schedule", r.name, "id", unfinished)
	}
}
