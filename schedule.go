package bourse

import (
	"strings"
	"time"

	"github.com/boursemq/bourse/internal/machine"
)

// Schedule publishes a message repeatedly, at the times of a cron expression or at a fixed rate. It starts when it is
// declared and goes on until Broker.Delete, also after a restart, and also if the program no longer declares it.
// Broker.Update changes it. With an engine on several nodes, one of them runs the schedules.
//
// After a restart its runs are held until the program has declared it again, or for Options.ScheduleWait, by default 10
// seconds. That gives a new release the time to change or remove it.
//
// Each run, or fire, publishes one message. Its Message.ID is the name of the schedule, "@" and the scheduled time, such
// as nightly@2030-01-01T03:00:00Z. Its Timestamp is the scheduled time, too, even if the message is late.
//
// Each run happens exactly once, also in a cluster. The exceptions get the message at least once, and a repetition has
// the same ID: the transient queues of a single process, a cluster that has not started engine.FeatureAnyNode, and other
// engines that give each queue a log of its own.
//
// A run that is routed to no queue, or to an exchange that does not exist, is dropped and counted in
// ScheduleStats.Unroutable. ScheduleStats.NoRoute shows that from the declaration on, before the first run. If the message
// cannot be stored now, for example because the disk is full, the schedule retries until it can be. Runs that become due
// meanwhile count as missed.
type Schedule struct {
	Name string // at most MaxScheduleName bytes

	// Cron is a crontab expression: minute, hour, day of month, month, day of week (0 and 7 are Sunday). If there are
	// six fields the first one is the second. A field is *, a number, a name such as JAN or MON, a range, one of these
	// with a step, such as */15, or several of them with commas between. @hourly, @daily, @weekly, @monthly and @yearly
	// stand for all fields. At most 255 bytes.
	//
	// If both day fields are restricted a day must match one of them: 0 9 1,15 * MON is the 1st, the 15th and every
	// Monday. If one of them starts with *, a day must match both: 0 9 */2 * MON is every Monday with an odd date.
	// Vixie cron does the same.
	//
	// If the hour is * the schedule fires in every hour that passes, also when the clocks are put back. With any other
	// hour each time of day fires once: the first time if it occurs twice because the clocks are put back, and at the
	// change if it is skipped because they are put forward.
	//
	// Exactly one of Cron and Every is set.
	Cron string
	// Every is a fixed rate, MinEvery to MaxDelay. It is counted from the declaration, or from the Update that sets it.
	Every time.Duration
	// TimeZone is the time zone of Cron, by its IANA name. Default UTC.
	//
	// Install the system's tzdata and keep it up to date, since zones change their rules at short notice. Without it, as
	// in a scratch container image, a schedule follows the rules built into this release, and Options.Logger gets a
	// warning. A linked time/tzdata takes precedence over those, and is as old as the Go version.
	//
	// If neither the system nor this package knows the zone, a new schedule is refused. An existing one waits, see
	// ScheduleStats.Waiting, and continues as CatchUp says once the zone is known.
	TimeZone string
	// CatchUp says what happens to missed fires: those that were due while no broker was open, or that the clock jumped
	// over.
	CatchUp CatchUp
	// Message is what is published. Its ID, Timestamp, Delay, DeliverAt and Mandatory must not be set. Its exchange or
	// queue need not exist yet.
	Message Message
}

func (d Schedule) settings() machine.Schedule {
	return machine.Schedule{
		Name: d.Name, Cron: strings.Join(strings.Fields(d.Cron), " "), Every: d.Every, TimeZone: d.TimeZone,
		CatchUp: machine.CatchUp(d.CatchUp), Message: machine.Message(d.Message),
	}
}

// CatchUp says what happens to the missed fires of a Schedule: CatchUpSkip (default), CatchUpOne or CatchUpAll.
type CatchUp uint8

const (
	// CatchUpSkip skips fires that are more than a minute late. If several were missed it skips all but the last one
	// anyway.
	CatchUpSkip CatchUp = iota
	// CatchUpOne makes up for the last missed fire, however late, and skips the others.
	CatchUpOne
	// CatchUpAll makes up for each missed fire, in order. If there are more than MaxCatchUp it skips the oldest.
	CatchUpAll
)

func (c CatchUp) String() string { return machine.CatchUp(c).String() }

// Limits of schedules.
const (
	MaxSchedules    = 1000     // of a broker; Options.MaxSchedules can lower it
	MaxScheduleName = 200      // bytes; lower than MaxNameBytes, because the ids of its messages are longer than the name
	MaxScheduleBody = 64 << 10 // bytes of Schedule.Message.Body, which is kept in memory
	MaxCatchUp      = 1000     // missed fires that CatchUpAll makes up for
	MinEvery        = time.Second
)

// DefaultScheduleWait is the default of Options.ScheduleWait.
const DefaultScheduleWait = 10 * time.Second
