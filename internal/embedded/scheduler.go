package embedded

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/clock"
	"github.com/boursemq/bourse/internal/cron"
	"github.com/boursemq/bourse/internal/embedded/replica"
	"github.com/boursemq/bourse/internal/embedded/replicaset"
	"github.com/boursemq/bourse/internal/errtext"
	"github.com/boursemq/bourse/internal/invariant"
	"github.com/boursemq/bourse/internal/logapi"
	"github.com/boursemq/bourse/internal/logging"
	"github.com/boursemq/bourse/internal/machine"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/payload"
)

// scheduler runs schedules. The machine reports a due schedule with an effect; the scheduler evaluates its times, routes its message and
// proposes the run. The schedule advances only when that command is in the log.
type scheduler struct {
	replicaset.TaskQueue[scheduleTask]
	broker *Broker
	copied map[string]runCopies // by schedule name, because Update changes the id; owned by take

	// sending has the schedules whose run is on its way to other replicas. The value is the id under which one was due again
	// meanwhile, or 0. take owns it.
	sending map[string]model.ScheduleID

	unroutable   logging.Once[string] // schedules that were logged as unroutable
	unknownZones logging.Once[string] // time zones that were logged as missing from this system
	untracked    logging.Once[string] // queues that were logged as lacking what SkipIfUnfinished needs
	unfinished   logging.Once[string] // jobs that were logged as the cause of skipped runs
	wait         scheduleWait

	blockedMu invariant.Mutex       // guards blocked; leaf lock
	blocked   map[string]blockedRun // by schedule name
}

// scheduleTask is a schedule that may be due, or else a run that has come back from its queues in other replicas.
type scheduleTask struct {
	due  model.ScheduleID
	sent *scheduleRun
}

func (s *scheduler) add(id model.ScheduleID) { s.Add(scheduleTask{due: id}) }

// take runs one task, on the scheduler's goroutine.
func (s *scheduler) take(task *scheduleTask) {
	if task.sent != nil {
		task.sent.complete()
	} else {
		s.runDue(&task.due)
	}
}

// times returns the run times of a schedule. A time zone that the system does not know is logged once.
func (s *scheduler) times(d model.Schedule, since model.Instant) (cron.Times, *engine.InvalidError) {
	tt, bad := cron.New(d, since)
	if tt.BuiltinZone && s.unknownZones.First(d.TimeZone) {
		s.broker.Log.Warn("this system does not know a time zone, so schedules use the built-in rules",
			"zone", d.TimeZone, "cure", "install the tzdata package of the system")
	}
	return tt, bad
}

// runDue handles one due schedule, on the scheduler's goroutine.
func (s *scheduler) runDue(id *model.ScheduleID) {
	first := s.broker.Replicas.First
	a, ahead, shown, ok := first.Metadata.Schedule(*id)
	if !ok || !a.Asked || first.Leader.Elsewhere() {
		return // deleted, or a duplicate task after a leader change
	}
	if _, busy := s.sending[a.Name]; busy {
		s.sending[a.Name] = *id
		return
	}
	if a.Paused && a.Due != 0 {
		return // the machine asks again when the schedule is resumed
	}
	if early := s.broker.Clock.Early(a.Due); a.Cron != "" && early > 0 {
		again := *id
		s.broker.Clock.AfterFunc(early, func() { s.add(again) })
		return
	}
	if a.Cron != "" && a.Due != 0 {
		a.Resumed = max(a.Resumed, s.notMissedUntil(&a, ahead)) // Decide leaves those runs out, like the runs of a pause
	}
	asOf, ok := s.wait.admit(&a, ahead)
	if !ok {
		return
	}
	if a.Back {
		delete(s.copied, a.Name) // the clock was set back before these runs, so they will count as new ones
	}
	r := &scheduleRun{scheduler: s, name: a.Name, command: model.ScheduleRun{Schedule: *id, Due: a.Due}, ahead: ahead, shown: shown}
	tt, bad := s.times(a.Schedule, a.Since)
	if bad != nil {
		s.retryLater(r, zoneBackoff, bad)
		return
	}
	r.command = cron.Decide(&a, &tt, asOf)
	if a.CatchUp != model.CatchUpOne { // That policy makes up for all missed runs with one.
		r.skipLevel = slog.LevelWarn
	}
	if a.Back && first.Setbacks.AtStart() {
		s.awaitCorrection(&a, &tt, &r.command)
	}
	if r.command.Next == model.Never {
		s.broker.Log.Warn("a schedule has no more runs", "schedule", a.Name)
	}
	if r.command.Outcome == model.OutcomeHere && a.SkipIfUnfinished {
		if err := r.skipIfUnfinished(&a); err != nil {
			s.retryLater(r, runBackoff, errtext.Errorf("the state of its last job is unknown: %w", err))
			return
		}
	}
	if r.command.Outcome == model.OutcomeHere {
		r.body = s.broker.Compress(a.Message.Body)
		defer payload.Release(r.body) // route encodes the message
		if err := r.route(&a); err != nil {
			s.retryLater(r, runBackoff, err)
			return
		}
	}
	if len(r.transfers) > 0 {
		r.sendCopies()
	} else {
		r.propose()
	}
}

// notMissedUntil returns the time up to which a schedule with Cron only seems to have missed runs, because its clock was behind. It returns
// 0 if there is no such time. ahead is the wall clock minus the broker's time.
func (s *scheduler) notMissedUntil(a *model.ScheduleState, ahead model.Instant) model.Instant {
	first := s.broker.Replicas.First
	offset, now := ahead-first.State.Ahead(), s.broker.Now()+ahead
	if until := first.Setbacks.Undone(offset, now); a.Due <= until && !model.WasReset(until, now) {
		return until
	}
	return cron.TrueStart(a, offset, now)
}

// awaitCorrection postpones the next run of a if it would repeat one; see cron.AwaitCorrection.
func (s *scheduler) awaitCorrection(a *model.ScheduleState, tt *cron.Times, c *model.ScheduleRun) {
	if next := cron.AwaitCorrection(a, tt, c.Next); next != c.Next {
		c.Next = next
		s.broker.Log.Warn("the clock shows a time for which a schedule has already run, so the schedule waits",
			"schedule", a.Name, "until", clock.WallTime(next, 0), "cure", "correct the clock if it is behind")
	}
}

// blockedRun is a run that is due and cannot happen now.
type blockedRun struct {
	schedule model.ScheduleID
	due      model.Instant
	reason   string
}

// runCopies lists, by the time of the run, the queues in other replicas that already have the message of an unfinished run. A run is
// unfinished if another queue was full. There can be several such runs, because CatchUpOne moves on to a later run, and an Update of
// CatchUp may return to an earlier one. Losing an entry only causes a duplicate.
type runCopies map[model.Instant][]model.QueueID

// maxCopies limits the number of runs in a runCopies.
const maxCopies = 10_000

// The backoff before a run is retried.
const (
	runBackoff  = time.Second // the log or a queue refused the message
	zoneBackoff = time.Minute // the time zone is unknown
)

// scheduleRun is the logapi.Proposal for one run of a schedule.
type scheduleRun struct {
	scheduler *scheduler
	command   model.ScheduleRun
	ahead     model.Instant // this and shown are the results of replica.Metadata.Schedule
	shown     model.Instant
	name      string // of the schedule
	message   model.Message
	body      *model.Compressed   // the compressed body; nil: not compressed
	encoded   []byte              // message and body
	targets   []model.QueueID     // in the first replica
	transfers transferSet         // to the other targets
	outcomes  []*replica.Transfer // those of transfers that were sent
	skipLevel slog.Level          // at which skipped runs are logged
}

// AppendTo never dates the command before the run. If the clock was set back after the run was decided, the machine would otherwise find
// the command too early.
func (r *scheduleRun) AppendTo(dst []byte) []byte {
	dst = r.command.AppendTo(dst, max(r.scheduler.broker.Now(), max(r.command.Due, r.command.RunAt)-r.ahead))
	if r.command.Outcome != model.OutcomeHere {
		return dst
	}
	return append(model.AppendTargets(dst, r.targets), r.encoded...)
}

func (r *scheduleRun) Durable() bool { return true }

// Done retries if the targets were deleted or refused the message, or if the outcome is unknown. That is safe because the command is
// idempotent.
func (r *scheduleRun) Done(a logapi.Answer, err error) {
	switch {
	case err == nil && a.Code == machine.AnswerOK && r.command.Skipped > 0 && r.command.Outcome != model.OutcomeOverlap:
		r.scheduler.broker.Log.Log(context.Background(), r.skipLevel, "a schedule was late, and skips its missed runs",
			"schedule", r.name, "count", r.command.Skipped)
	case err != nil:
		r.scheduler.refused(r, err)
	case a.Code == machine.AnswerGone:
		r.scheduler.add(r.command.Schedule)
	case a.Code == machine.AnswerFull:
		r.scheduler.retryLater(r, runBackoff, r.scheduler.broker.fullError(a))
	case a.Code != machine.AnswerOK && a.Code != machine.AnswerStale:
		r.scheduler.retryLater(r, runBackoff, errtext.Errorf("a queue refused the message with answer %d", a.Code))
	}
}

// route builds the message of the run and finds its queues.
func (r *scheduleRun) route(a *model.ScheduleState) error {
	b := r.scheduler.broker
	if err := b.Replicas.AwaitRouting(r.scheduler.Ctx); err != nil { // after a start the replicas of its queues may not be open yet
		return err
	}
	r.message = a.RunMessage(r.command.RunAt, r.shown)
	targets, err := b.Routes.Load().RouteMessage(&r.message)
	if len(targets) == 0 && r.message.NeedsQueue() { // the run waits, as at a full queue
		return backend.NoQueue(r.message.RoutingKey)
	}
	if err != nil || len(targets) == 0 {
		r.command.Outcome = model.OutcomeUnroutable
		if r.scheduler.unroutable.First(a.Name) {
			b.Log.Warn("the message of a schedule is dropped, since it is unroutable",
				"schedule", a.Name, "exchange", a.Message.Exchange, "key", a.Message.RoutingKey)
		}
		return nil
	}
	if b.scheduler.blockedBy(a) == "" { // retries of a blocked run must not keep its queue from expiring
		if err := b.Replicas.LateMessages.Expect(r.scheduler.Ctx, b.Routes.Load(), targets, r.command.RunAt-r.ahead); err != nil {
			return err
		}
	}
	if len(r.scheduler.copied) > model.MaxSchedules {
		clear(r.scheduler.copied) // most of these schedules no longer exist
	}
	have := r.scheduler.copied[a.Name]
	maps.DeleteFunc(have, func(runAt model.Instant, _ []model.QueueID) bool { return runAt < a.Due }) // these runs are done
	if have == nil || len(have) >= maxCopies {
		have = make(runCopies)
		r.scheduler.copied[a.Name] = have
	}
	r.encoded = model.AppendCompressed(nil, &r.message, r.body, model.MessageID{}, nil)
	uncompressed := sync.OnceValue(func() []byte { return model.AppendMessage(nil, &r.message, model.MessageID{}, nil) })
	r.transfers = transferSet{}
	for _, id := range targets {
		target := b.Replicas.Of(id)
		switch {
		case slices.Contains(have[r.command.RunAt], id):
		case target == b.Replicas.First:
			r.targets = append(r.targets, id)
		case target == nil:
			return engine.ErrQueueGone
		default:
			x := replica.Transfer{Source: b.Replicas.First, ID: model.RunTransfer(a.Name, r.command.RunAt), Queue: id, Message: r.encoded}
			if target.Log.InMemory() {
				x.Message = uncompressed()
			}
			r.transfers[target] = append(r.transfers[target], x)
		}
	}
	if len(r.targets) == 0 {
		r.command.Outcome = model.OutcomeElsewhere
	}
	return nil
}

// sendCopies stores the message in the queues of other replicas, and then completes the run. Other schedules run meanwhile, unless those
// queues are in the memory of a single process, where nothing has to be waited for.
func (r *scheduleRun) sendCopies() {
	s := r.scheduler
	send := func() {
		var mu sync.Mutex
		r.transfers.store(s.Ctx, s.broker, func(to *replica.Replica, i int) bool {
			mu.Lock()
			defer mu.Unlock()
			r.outcomes = append(r.outcomes, &r.transfers[to][i])
			return true
		})
	}
	if !s.broker.Replicas.SeparateLogs {
		send()
		r.complete()
		return
	}
	s.sending[r.name] = 0
	s.Go(func() { // ends with the answers, or with the scheduler, which waits for it
		send()
		s.Add(scheduleTask{sent: r})
	})
}

// complete proposes the run if all queues in other replicas have its message.
func (r *scheduleRun) complete() {
	s := r.scheduler
	if again := s.sending[r.name]; again != 0 {
		defer s.add(again)
	}
	delete(s.sending, r.name)
	var failure error
	slices.SortFunc(r.outcomes, func(a, b *replica.Transfer) int { return cmp.Compare(b.Queue, a.Queue) }) // the same failure at each retry
	for _, x := range r.outcomes {
		switch {
		case x.Stored():
			if have := s.copied[r.name]; have != nil {
				have[r.command.RunAt] = append(have[r.command.RunAt], x.Queue)
			}
		case x.Err != nil:
			failure = x.Err
		case x.Answer.Code == machine.AnswerFull:
			failure = s.broker.fullError(x.Answer)
		default:
			failure = engine.ErrQueueGone
		}
	}
	switch {
	case errors.Is(failure, replica.ErrNotPending):
		s.add(r.command.Schedule) // this run is done, but another may be due
	case failure != nil:
		s.retryLater(r, runBackoff, failure)
	default:
		r.propose()
	}
}

func (r *scheduleRun) propose() {
	if err := r.scheduler.broker.Replicas.First.Log.Engine().Propose(r); err != nil {
		r.scheduler.refused(r, err)
	}
}

// noRoute returns why the message of a schedule is unroutable now, or "".
func (b *Broker) noRoute(s *model.Schedule) string {
	m := &s.Message
	targets, err := b.Routes.Load().Route(m.Exchange, m.RoutingKey, m.Headers, nil)
	switch {
	case err != nil:
	case len(targets) > 0:
		return ""
	case m.Exchange == "":
		err = backend.NoQueue(m.RoutingKey)
	default:
		err = errtext.Errorf("exchange %q: no binding leads to a queue for key %q", m.Exchange, m.RoutingKey)
	}
	return errtext.Unnamed(err.Error())
}

// refused retries a run that the log has refused, unless the machine will request it again.
func (s *scheduler) refused(r *scheduleRun, err error) {
	if !replicaset.MachineRepeats(err) {
		s.retryLater(r, runBackoff, err)
	}
}

func (s *scheduler) retryLater(r *scheduleRun, pause time.Duration, err error) {
	if s.broker.Closing.Load() {
		return
	}
	id := r.command.Schedule
	if s.block(r.name, blockedRun{id, r.command.Due, err.Error()}) {
		s.broker.Log.Warn("a schedule cannot run now", "schedule", r.name, "err", err)
	}
	s.broker.Clock.AfterFunc(pause, func() { s.add(id) })
}

// block records why a schedule cannot run, and reports whether that is new.
func (s *scheduler) block(name string, now blockedRun) bool {
	s.blockedMu.Lock()
	defer s.blockedMu.Unlock()
	if s.blocked[name] == now {
		return false
	}
	if s.blocked == nil || len(s.blocked) > model.MaxSchedules {
		s.blocked = make(map[string]blockedRun) // most of these schedules no longer exist
	}
	s.blocked[name] = now
	return true
}

// blockedBy returns why the due run of a is blocked, or "".
func (s *scheduler) blockedBy(a *model.ScheduleState) string {
	s.blockedMu.Lock()
	defer s.blockedMu.Unlock()
	if h := s.blocked[a.Name]; a.Asked && h.schedule == a.ID && h.due == a.Due {
		return h.reason
	}
	return "" // the blocked run has happened since, here or on another node
}
