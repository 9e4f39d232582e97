package bourse

import (
	"context"
	"crypto/rand"
	"errors"
	"slices"
	"strings"
	"time"

	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/model"
)

// Schedule publishes a message periodically, by a cron expression or at a fixed interval. It runs from its declaration until Broker.Delete,
// across restarts and even if the program no longer declares it. Broker.Update changes it. After a restart, it is held until it is declared
// again or Options.ScheduleWait has passed. In a cluster, one node runs all schedules.
//
// Each run publishes one message. Its ID is the schedule's name, "@" and the scheduled time, such as nightly@2030-01-01T03:00:00Z. Its
// Timestamp is the scheduled time, even if the run is late.
//
// Each run happens exactly once, also in a cluster. It is at-least-once, with the same ID, for the transient queues of a single process.
//
// If the message cannot be stored, for example because its queue is full or does not exist, the schedule retries until it succeeds, and
// runs that become due meanwhile count as missed. A run that a publish would drop, or whose exchange does not exist, is dropped and counted
// in ScheduleStats.Unroutable. ScheduleStats.NoRoute reports a missing queue or route even before the first run.
//
// Cron follows a clock that is set back, and may then repeat runs with their IDs. If the clock is found behind at a start, such repeats
// wait up to three hours for a correction. If that comes while the broker runs, CatchUp repeats no run from before the step back.
type Schedule struct {
	Name string // at most MaxScheduleName bytes

	// Cron is a crontab expression of at most 255 bytes: minute, hour, day of month, month and day of week (0 and 7 are Sunday), with an
	// optional leading field for seconds. A field is a comma-separated list of *, numbers, names such as JAN or MON, and ranges, each with
	// an optional step such as */15. @hourly, @daily, @weekly, @monthly and @yearly are accepted too. Set exactly one of Cron and Every.
	// Every and TimeZone take the place of @every and CRON_TZ=.
	//
	// As in Vixie cron, a day must match either day field if both are restricted: 0 9 1,15 * MON is the 1st, the 15th and every Monday. If
	// one of them starts with *, a day must match both: 0 9 */2 * MON is every Monday with an odd date.
	//
	// A ? stands for * in a day field. With ? as the day of month, write the days of the week by name: Quartz counts them from Sunday as 1,
	// so numbers are refused there. So is a step beyond its field, such as */90 for minutes.
	//
	// At a daylight saving time change, a schedule whose hour is * runs in every hour that elapses, including a repeated one. Any other
	// schedule runs once: a repeated time at its first occurrence, and a skipped time at the moment of the change.
	Cron string
	// Every is a fixed interval from MinEvery to MaxDelay, counted from the declaration or from the Update that sets it.
	Every time.Duration
	// TimeZone is the IANA time zone for Cron. The default is UTC.
	//
	// Install the system's tzdata and keep it current, because rules change at short notice. The fallbacks are a linked time/tzdata, which
	// is as old as the Go release, and then the rules built into bourse, whose use logs a warning. A new schedule in an unknown zone is
	// refused. An existing one is suspended (see ScheduleStats.Waiting), and resumes according to CatchUp once the zone is known.
	TimeZone string
	// CatchUp is the policy for runs that were missed during downtime, or because the clock jumped forward. The default is CatchUpOne.
	// A schedule that is stored with CatchUpSkip and declared without a policy gets the default, even by Broker.Declare.
	CatchUp CatchUp
	// Message is the message to publish, without ID, Timestamp, Delay, DeliverAt or Mandatory. Its exchange or queue need not exist yet.
	// For a job, use the result of Kind.Message: Mux finds no handler for a message without a kind.
	Message Message
	// SkipIfUnfinished skips a run while the schedule's last job is waiting, running or in a retry backoff. A dead job has finished. It
	// excludes CatchUpAll. The queues of the job need Queue.Status: a schedule that names a queue without it is refused, and for a queue
	// behind an exchange, or one that is declared later, a warning is logged. The job is looked for in all queues that the message is
	// routed to now.
	SkipIfUnfinished bool
}

// CatchUp is the policy for the missed runs of a Schedule.
type CatchUp uint8

const (
	// CatchUpOne, the default, publishes the latest missed run, however late, and skips the others.
	CatchUpOne CatchUp = 1 + iota
	// CatchUpAll publishes all missed runs in order. Beyond MaxCatchUp it skips the oldest.
	CatchUpAll
	// CatchUpSkip skips missed runs, except the latest if it is at most a minute late. See ScheduleStats.Missed.
	CatchUpSkip
)

func (c CatchUp) String() string { return c.stored().String() }

// stored returns the value of c in logs and in the protocol, where CatchUpSkip is 0.
func (c CatchUp) stored() model.CatchUp {
	switch c { //nolint:exhaustive // the others have the same value there
	case 0:
		return model.CatchUpOne
	case CatchUpSkip:
		return model.CatchUpSkip
	}
	return model.CatchUp(c)
}

func catchUpOf(c model.CatchUp) CatchUp {
	if c == model.CatchUpSkip {
		return CatchUpSkip
	}
	return CatchUp(c)
}

// Limits of schedules.
const (
	MaxSchedules    = 1000     // per broker; Options.MaxSchedules can lower it
	MaxScheduleName = 200      // bytes; below MaxNameBytes to leave room for the time in its message IDs
	MaxScheduleBody = 64 << 10 // bytes of Schedule.Message.Body, which is kept in memory
	MaxCatchUp      = 1000     // missed runs that CatchUpAll publishes
	MinEvery        = time.Second
)

// DefaultScheduleWait is the default of Options.ScheduleWait.
const DefaultScheduleWait = 10 * time.Second

// ScheduleStats is a snapshot of one schedule. Its counters start at the declaration, and survive restarts and Update.
type ScheduleStats struct {
	Name       string
	Next       time.Time // time of the next run; zero: none, paused, or unknown time zone; in the past: due or held
	Last       time.Time // scheduled time of the last run; zero: none yet
	Fired      uint64    // messages published
	Skipped    uint64    // runs that CatchUp or SkipIfUnfinished skipped; at most 10,000 are counted per gap
	Unroutable uint64    // runs that were dropped, because their message matched no queue
	// Waiting, if not empty, is the reason why a due run is blocked, such as a full queue or an unknown time zone. The schedule retries
	// automatically. In a cluster, only the node that runs the schedules reports Waiting and Held.
	Waiting string
	// NoRoute, if not empty, is the reason why a run would now reach no queue, such as: queue "mial": not found.
	NoRoute string
	// Held means that a due run is waiting for the program to declare the schedule; see Options.ScheduleWait.
	Held bool
	// Paused is set by Broker.PauseSchedule.
	Paused bool
	// Missed is the time of the first run that CatchUpSkip has skipped after the latest downtime. It is zero again a day later, or after
	// Broker.RunSchedule.
	Missed time.Time
}

// PauseSchedule stops the runs of a schedule until ResumeSchedule, and returns when that is durable. It is idempotent. The pause survives
// restarts, Update and Reconcile. Jobs that the schedule has published stay, and a run that is just being published completes.
//
// Errors: ErrNotFound, ErrClosed, ErrStorage, ErrNotLeader, or ErrUnknownOutcome if ctx ends first.
func (b *Broker) PauseSchedule(ctx context.Context, name string) error {
	return scheduleError("pause", name, b.backend.ControlSchedule(ctx, model.ScheduleChange{Name: name, Action: model.SchedulePause}))
}

// ResumeSchedule ends a pause, if there is one. The schedule continues at its next time: whatever its CatchUp is, it does not make up for
// the runs that were due until now. Errors: ErrDiskFull and those of PauseSchedule.
func (b *Broker) ResumeSchedule(ctx context.Context, name string) error {
	return scheduleError("resume", name, b.backend.ControlSchedule(ctx, model.ScheduleChange{Name: name, Action: model.ScheduleResume}))
}

// RunSchedule publishes the message of a schedule now, and returns its ID when it is durable. It does so even if the schedule is paused or
// its last job is unfinished. The message's Timestamp is the present, and its ID is the schedule's name, "@manual-" and a random text.
//
// The times and counters of the schedule stay as they are. ScheduleStats.Missed is cleared, and SkipIfUnfinished waits for this job too,
// as long as it is among the last 32 from RunSchedule.
//
// Errors are those of PauseSchedule, and of Publish for a Mandatory message. With ErrUnknownOutcome the job may exist under the returned
// ID, and another call adds a second job.
func (b *Broker) RunSchedule(ctx context.Context, name string) (id string, err error) {
	id = name + "@manual-" + rand.Text()
	return id, scheduleError("run", name, b.runSchedule(ctx, name, id))
}

func (b *Broker) runSchedule(ctx context.Context, name, id string) error {
	if err := b.backend.ControlSchedule(ctx, model.ScheduleChange{Name: name, Action: model.ScheduleBeginRun, Job: id}); err != nil {
		return err
	}
	t, err := b.backend.Topology(ctx) // ControlSchedule has made this node catch up
	if err != nil {
		return err
	}
	def, exists := t.Schedule(name)
	if !exists {
		return ErrNotFound
	}
	m := def.Message
	m.ID = id
	m.Timestamp = b.Clock().Now()
	m.Mandatory = true
	if _, err := b.backend.Publish(ctx, m); err != nil {
		return publishError(err)
	}
	// The job exists, so an error from here on must not make the caller try again.
	if err := b.backend.ControlSchedule(ctx, model.ScheduleChange{Name: name, Action: model.ScheduleEndRun, Job: id}); err != nil {
		b.log.Warn("a schedule was run, but may still report a missed run", "schedule", name, "err", err)
	}
	return nil
}

func scheduleError(verb, name string, err error) error {
	if err == nil {
		return nil
	}
	return errorf("%s schedule %.255q: %w", verb, name, err)
}

// keepingSkip is for a call that was refused with err, perhaps only because it would have replaced a stored CatchUpSkip by the default. A
// program that has not changed its schedules must still start. So keepingSkip returns the declarations with CatchUpSkip in those
// schedules, or nil if there are none.
func (b *Broker) keepingSkip(ctx context.Context, err error, declarations []Declaration) (kept []model.Declaration) {
	isDefault := func(d Declaration) bool {
		s, ok := d.(Schedule)
		return ok && s.CatchUp == 0
	}
	if !errors.Is(err, ErrPrecondition) && !errors.Is(err, ErrDiskFull) || !slices.ContainsFunc(declarations, isDefault) {
		return nil
	}
	t, err := b.askTopology(ctx)
	if err != nil {
		return nil
	}
	changed := false
	kept, _ = converted(declarations, func([]model.Declaration) error { return nil }) // the refused call has validated them
	for i, d := range kept {
		s, _ := d.(model.Schedule)
		if have, exists := t.Schedule(s.Name); exists && have.CatchUp == model.CatchUpSkip && isDefault(declarations[i]) {
			s.CatchUp = model.CatchUpSkip
			kept[i] = s
			changed = true
		}
	}
	if !changed {
		return nil
	}
	return kept
}

// declareOverSkip is Declare with the default in place of a stored CatchUpSkip. kept is the result of keepingSkip.
//
// The policy must change in the call that ends the hold of Options.ScheduleWait, or the run that this deploy has missed would be skipped.
// It stays on a full disk, and while the server or a member is of a release where a Declare without a policy would then be refused.
func (b *Broker) declareOverSkip(ctx context.Context, declarations []Declaration, kept []model.Declaration) error {
	upgraded, err := backend.HasSafeDefaults(ctx, b.backend)
	if err != nil {
		return err
	}
	if !upgraded {
		return b.backend.Declare(ctx, kept)
	}
	planned, err := b.backend.Reconcile(ctx, backend.ReconcileOptions{DryRun: true}, slices.Clone(kept))
	conflicts := slices.ContainsFunc(planned.Differences, func(d model.Difference) bool { return d.Kind != model.Created })
	if err == nil && !conflicts {
		wanted, _ := converted(declarations, model.ValidateDeclarations) // they were valid before
		_, err = b.backend.Reconcile(ctx, backend.ReconcileOptions{}, wanted)
		if !errors.Is(err, ErrDiskFull) {
			return err
		}
	}
	return b.backend.Declare(ctx, kept)
}

func (d Schedule) settings() model.Schedule {
	return model.Schedule{
		Name: d.Name, Cron: strings.Join(strings.Fields(d.Cron), " "), Every: d.Every, TimeZone: d.TimeZone,
		CatchUp: d.CatchUp.stored(), Message: *d.Message.plain(), SkipIfUnfinished: d.SkipIfUnfinished,
	}
}
