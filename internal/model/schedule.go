package model

import (
	"bytes"
	"cmp"
	"fmt"
	"strconv"
	"time"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/route"
	"github.com/boursemq/bourse/internal/wire"
)

// Limits of schedules.
const (
	MaxSchedules     = 1000     // of a broker; Options.MaxSchedules can lower it
	MaxScheduleName  = 200      // bytes; leaves room for the time in the ids of its messages
	MaxScheduleBody  = 64 << 10 // bytes of Schedule.Message.Body, which is kept in memory
	MaxCatchUp       = 1000     // missed runs that CatchUpAll makes up for
	MinEvery         = time.Second
	maxCronBytes     = 255
	maxTimeZoneBytes = 100
)

// Schedule publishes a message at the times of a cron expression or at a fixed rate, as bourse.Schedule describes it.
type Schedule struct {
	Name     string        // at most MaxScheduleName bytes
	Cron     string        // the fields of a crontab; empty if Every is set
	Every    time.Duration // a fixed interval, counted from the declaration or update that sets it
	TimeZone string        // of Cron, by its IANA name; default UTC
	CatchUp  CatchUp       // what happens to runs that were missed
	Message  Message       // what is published, without ID, Timestamp, Delay, DeliverAt and Mandatory

	SkipIfUnfinished bool // a run is skipped while the last job is in its queue
}

// CatchUp says what happens to missed runs of a Schedule: the values are stored, and differ from those of bourse.CatchUp.
type CatchUp uint8

const (
	// CatchUpSkip skips runs that are more than a minute late. If several are late, it skips all but the last.
	CatchUpSkip CatchUp = iota
	// CatchUpOne makes up for the last missed run, however late it is, and skips the others.
	CatchUpOne
	// CatchUpAll makes up for each missed run, in order. If there are more than MaxCatchUp, it skips the oldest.
	CatchUpAll
)

func (c CatchUp) String() string {
	if c <= CatchUpAll {
		return [...]string{CatchUpSkip: "skip", CatchUpOne: "one", CatchUpAll: "all"}[c]
	}
	return "catch-up " + strconv.Itoa(int(c))
}

// validateScheduleName checks the name of a schedule to declare or delete.
func validateScheduleName(s string) *engine.InvalidError {
	if len(s) > MaxScheduleName {
		return engine.Invalid("Schedule.Name", "has %d bytes, the limit is %d", len(s), MaxScheduleName)
	}
	return route.ValidateOwnName("Schedule.Name", s)
}

// Validate checks everything that all replicas judge alike. The meaning of Cron and TimeZone depends on the program's parser and on the
// system's time zones, so Broker.Declare checks those.
func (d Schedule) Validate() *engine.InvalidError {
	if err := validateScheduleName(d.Name); err != nil {
		return err
	}
	switch {
	case d.Cron == "" && d.Every == 0:
		return engine.Invalid("Schedule.Cron", "is empty: set either Cron or Every")
	case d.Cron != "" && d.Every != 0:
		return engine.Invalid("Schedule.Every", "is set together with Cron")
	case d.Every != 0 && (d.Every < MinEvery || d.Every > MaxDelay):
		return engine.Invalid("Schedule.Every", "is %v, want %v to %v", d.Every, MinEvery, time.Duration(MaxDelay))
	case len(d.Cron) > maxCronBytes:
		return engine.Invalid("Schedule.Cron", "has %d bytes, the limit is %d", len(d.Cron), maxCronBytes)
	case d.TimeZone != "" && d.Every != 0:
		return engine.Invalid("Schedule.TimeZone", "is set together with Every: a time zone applies only to Cron")
	case len(d.TimeZone) > maxTimeZoneBytes:
		return engine.Invalid("Schedule.TimeZone", "has %d bytes, the limit is %d", len(d.TimeZone), maxTimeZoneBytes)
	case d.CatchUp > CatchUpAll:
		return engine.Invalid("Schedule.CatchUp", "is %d, which is not a valid catch-up policy", d.CatchUp)
	case d.SkipIfUnfinished && d.CatchUp == CatchUpAll:
		return engine.Invalid("Schedule.SkipIfUnfinished", "would skip the runs that CatchUpAll makes up for; use CatchUpOne")
	}
	return cmp.Or(route.ValidateKey("Schedule.Cron", d.Cron), route.ValidateKey("Schedule.TimeZone", d.TimeZone), d.validateMessage())
}

func (d Schedule) validateMessage() *engine.InvalidError {
	m := &d.Message
	switch {
	case m.ID != "":
		return engine.Invalid("Schedule.Message.ID", "is %q: leave it empty, each run gets its own id", m.ID)
	case !m.Timestamp.IsZero():
		return engine.Invalid("Schedule.Message.Timestamp", "must not be set: each run uses its scheduled time")
	case m.Delay != 0:
		return engine.Invalid("Schedule.Message.Delay", "must not be set: Cron or Every determines the time")
	case !m.DeliverAt.IsZero():
		return engine.Invalid("Schedule.Message.DeliverAt", "must not be set: Cron or Every determines the time")
	case m.Mandatory:
		return engine.Invalid("Schedule.Message.Mandatory", "must not be set: see ScheduleStats.Unroutable for unroutable runs")
	case len(m.MoreKeys) > 0:
		return engine.Invalid("Schedule.Message.MoreKeys", "must not be set: bind the queues to an exchange")
	case m.Transient:
		return engine.Invalid("Schedule.Message.Transient", "must not be set: runs of a schedule are written to the log")
	case len(m.Body) > MaxScheduleBody:
		return engine.Invalid("Schedule.Message.Body", "has %d bytes, the limit is %d", len(m.Body), MaxScheduleBody)
	case m.TTL < NoWait || m.TTL > MaxDelay:
		return engine.Invalid("Schedule.Message.TTL", "is %v, want 0 to %v, or NoWait", m.TTL, time.Duration(MaxDelay))
	}
	return cmp.Or(
		route.ValidateKey("Schedule.Message.Exchange", m.Exchange),
		route.ValidateKey("Schedule.Message.RoutingKey", m.RoutingKey),
		route.ValidateKey("Schedule.Message.GroupID", m.GroupID),
		m.retryPolicy().validate("Schedule."),
		m.ValidateHeaders("Schedule."),
		m.validateAMQP("Schedule."),
	)
}

// WithDefaults returns d with the default in each field that is not set.
func (d Schedule) WithDefaults() Schedule {
	if d.TimeZone == "" && d.Cron != "" {
		d.TimeZone = "UTC"
	}
	return d
}

// Compare is Settings.Compare for schedules. Both have their defaults.
func (d Schedule) Compare(have Schedule) error {
	var f route.Differences
	f.Add("Cron", strconv.Quote(have.Cron), strconv.Quote(d.Cron))
	f.Add("Every", have.Every.String(), d.Every.String())
	f.Add("TimeZone", strconv.Quote(have.TimeZone), strconv.Quote(d.TimeZone))
	f.Add("CatchUp", have.CatchUp.String(), d.CatchUp.String())
	f.Add("SkipIfUnfinished", strconv.FormatBool(have.SkipIfUnfinished), strconv.FormatBool(d.SkipIfUnfinished))
	h, m := &have.Message, &d.Message
	f.Add("Message.Exchange", strconv.Quote(h.Exchange), strconv.Quote(m.Exchange))
	f.Add("Message.RoutingKey", strconv.Quote(h.RoutingKey), strconv.Quote(m.RoutingKey))
	f.Add("Message.Priority", strconv.Itoa(int(h.Priority)), strconv.Itoa(int(m.Priority)))
	f.Add("Message.GroupID", strconv.Quote(h.GroupID), strconv.Quote(m.GroupID))
	f.Add("Message.TTL", h.TTL.String(), m.TTL.String())
	f.Add("Message.Timeout", h.Timeout.String(), m.Timeout.String())
	f.Add("Message.MaxRetries", limitText(h.MaxRetries), limitText(m.MaxRetries))
	f.Add("Message.Retry", backoffText(h.Retry), backoffText(m.Retry))
	if a, b := route.AppendHeaders(nil, h.Headers), route.AppendHeaders(nil, m.Headers); !bytes.Equal(a, b) {
		f.Add("Message.Headers", fmt.Sprintf("%x", a), fmt.Sprintf("%x", b))
	}
	if !bytes.Equal(h.Properties, m.Properties) {
		f.Add("Message.Properties", fmt.Sprintf("%x", h.Properties), fmt.Sprintf("%x", m.Properties))
	}
	if !bytes.Equal(h.Body, m.Body) {
		f.Add("Message.Body", fmt.Sprintf("%.100q", h.Body), fmt.Sprintf("%.100q", m.Body))
	}
	if len(f) == 0 && !bytes.Equal(d.AppendTo(nil), have.AppendTo(nil)) {
		f.Add("Message", "another", "this") // a field that is not compared above
	}
	return f.Precondition(d.Title())
}

// Title names d in an error.
func (d Schedule) Title() string { return fmt.Sprintf("schedule %q", d.Name) }

// withSkipIfUnfinished shares a byte with Schedule.CatchUp.
const withSkipIfUnfinished byte = 1 << 7

// AppendTo appends the schedule as commands and snapshots hold it.
func (d Schedule) AppendTo(dst []byte) []byte {
	dst = wire.AppendString(dst, d.Name)
	dst = wire.AppendString(dst, d.Cron)
	dst = wire.AppendVarint(dst, int64(d.Every))
	dst = wire.AppendString(dst, d.TimeZone)
	dst = append(dst, byte(d.CatchUp)|withSkipIfUnfinished*byte(wire.Bit(d.SkipIfUnfinished)))
	return wire.AppendBytes(dst, AppendMessage(nil, &d.Message, MessageID{}, nil))
}

// RunMessage returns the message for the run of a schedule at runAt. The wall clock is ahead of the schedule's times by shown.
func (d *Schedule) RunMessage(runAt, shown Instant) Message {
	m := d.Message
	m.Timestamp = time.Unix(0, int64(runAt+shown))
	m.ID = d.Name + "@" + m.Timestamp.UTC().Format(time.RFC3339Nano)
	return m
}

// DecodeSchedule reads what Schedule.AppendTo wrote. The result shares no memory with r.
func DecodeSchedule(r *wire.Reader) Schedule {
	d := Schedule{Name: r.String(), Cron: r.String(), Every: time.Duration(r.Varint()), TimeZone: r.String()}
	policy := r.Byte()
	d.CatchUp = CatchUp(policy &^ withSkipIfUnfinished)
	d.SkipIfUnfinished = policy&withSkipIfUnfinished != 0
	b := bytes.Clone(r.Bytes()) // the declaration outlives the command
	if r.Err() != nil {
		return d
	}
	mr := wire.NewReader(b)
	var env Envelope
	env.Decode(&mr)
	if mr.Done() != nil || env.Flags&(FlagGivenID|FlagDeaths) != 0 || !bytes.Equal(env.ID, make([]byte, GeneratedIDBytes)) {
		r.Fail()
		return d
	}
	if env.Message(b, &d.Message) != nil {
		r.Fail()
	}
	d.Message.ID = ""
	if !bytes.Equal(b, AppendMessage(nil, &d.Message, MessageID{}, nil)) {
		r.Fail() // it is not the canonical encoding of the message
	}
	if len(d.Message.Body) == 0 {
		d.Message.Body = nil
	}
	return d
}

// ScheduleDef is a schedule as it was declared, with its defaults applied.
type ScheduleDef struct {
	ID ScheduleID
	Schedule
}
