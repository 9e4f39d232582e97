package machine

import (
	"bytes"
	"cmp"
	"fmt"
	"math"
	"slices"
	"strconv"
	"time"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/btree"
	"github.com/boursemq/bourse/internal/errtext"
	"github.com/boursemq/bourse/internal/route"
	"github.com/boursemq/bourse/internal/wire"
)

// Limits of schedules.
const (
	MaxSchedules     = 1000     // of a broker; Options.MaxSchedules can lower it
	MaxScheduleName  = 200      // bytes; the ids of its messages are longer, and have their own limit
	MaxScheduleBody  = 64 << 10 // bytes of Schedule.Message.Body, which is kept in memory
	MaxCatchUp       = 1000     // missed runs that CatchUpAll makes up for
	MinEvery         = time.Second
	maxCronBytes     = 255
	maxTimeZoneBytes = 100
)

// Schedule publishes a message at the times of a cron expression or at a fixed rate, as bourse.Schedule describes it.
type Schedule struct {
	Name     string        // at most MaxScheduleName bytes
	Cron     string        // when, as the fields of a crontab; or Every is set
	Every    time.Duration // a fixed rate, from the declaration on, or from the update that sets it
	TimeZone string        // of Cron, by its IANA name; default UTC
	CatchUp  CatchUp       // what happens to runs that were missed
	Message  Message       // what is published, without ID, Timestamp, Delay, DeliverAt and Mandatory
}

// CatchUp says what happens to missed runs of a Schedule: CatchUpSkip, which is the default, CatchUpOne or CatchUpAll.
type CatchUp uint8

const (
	// CatchUpSkip skips runs that are late by more than a minute, and all but the last if several are late.
	CatchUpSkip CatchUp = iota
	// CatchUpOne makes up for the last of them, however late it is, and skips the others.
	CatchUpOne
	// CatchUpAll makes up for each of them in order. Of more than MaxCatchUp it skips the oldest.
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

// Validate checks all that every replica must judge alike. What Cron and TimeZone mean depends on the parser of the program and on the
// time zones of its system, so Broker.Declare checks them.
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

// compare is Settings.compare for schedules. Both have their defaults.
func (d Schedule) compare(have Schedule) error {
	var f route.Differences
	f.Add("Cron", strconv.Quote(have.Cron), strconv.Quote(d.Cron))
	f.Add("Every", have.Every.String(), d.Every.String())
	f.Add("TimeZone", strconv.Quote(have.TimeZone), strconv.Quote(d.TimeZone))
	f.Add("CatchUp", have.CatchUp.String(), d.CatchUp.String())
	h, m := &have.Message, &d.Message
	f.Add("Message.Exchange", strconv.Quote(h.Exchange), strconv.Quote(m.Exchange))
	f.Add("Message.RoutingKey", strconv.Quote(h.RoutingKey), strconv.Quote(m.RoutingKey))
	f.Add("Message.Priority", strconv.Itoa(int(h.Priority)), strconv.Itoa(int(m.Priority)))
	f.Add("Message.GroupID", strconv.Quote(h.GroupID), strconv.Quote(m.GroupID))
	f.Add("Message.TTL", h.TTL.String(), m.TTL.String())
	f.Add("Message.Timeout", h.Timeout.String(), m.Timeout.String())
	f.Add("Message.MaxRetries", retriesText(h.MaxRetries), retriesText(m.MaxRetries))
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
	if len(f) == 0 && !bytes.Equal(d.appendTo(nil), have.appendTo(nil)) {
		f.Add("Message", "another", "this") // a field that is not compared above
	}
	return f.Precondition(fmt.Sprintf("schedule %q", d.Name))
}

func (d Schedule) appendTo(dst []byte) []byte {
	dst = wire.AppendString(dst, d.Name)
	dst = wire.AppendString(dst, d.Cron)
	dst = wire.AppendVarint(dst, int64(d.Every))
	dst = wire.AppendString(dst, d.TimeZone)
	dst = append(dst, byte(d.CatchUp))
	return wire.AppendBytes(dst, AppendMessage(nil, &d.Message, MessageID{}, nil))
}

func decodeSchedule(r *wire.Reader) Schedule {
	d := Schedule{
		Name: r.String(), Cron: r.String(), Every: time.Duration(r.Varint()), TimeZone: r.String(), CatchUp: CatchUp(r.Byte()),
	}
	b := bytes.Clone(r.Bytes()) // the declaration outlives the command
	if r.Err() != nil {
		return d
	}
	mr := wire.NewReader(b)
	var env Envelope
	env.decode(&mr)
	if mr.Done() != nil || env.flags&(flagGivenID|flagDeaths) != 0 || !bytes.Equal(env.ID, make([]byte, MadeIDBytes)) {
		r.Fail()
		return d
	}
	if env.Message(b, &d.Message) != nil {
		r.Fail()
	}
	d.Message.ID = ""
	if !bytes.Equal(b, AppendMessage(nil, &d.Message, MessageID{}, nil)) {
		r.Fail() // another encoding of the same message
	}
	if len(d.Message.Body) == 0 {
		d.Message.Body = nil
	}
	return d
}

// RunMessage returns the message for the run of a schedule at fire. The wall clock leads the times of the schedule by shown.
func (d *Schedule) RunMessage(fire, shown Instant) Message {
	m := d.Message
	m.Timestamp = time.Unix(0, int64(fire+shown))
	m.ID = d.Name + "@" + m.Timestamp.UTC().Format(time.RFC3339Nano)
	return m
}

// ScheduleID is one incarnation of a schedule: each declaration and each update gives it a new id. Ids are from the same numbers as
// QueueID.
type ScheduleID uint64

// ScheduleDef is a schedule as it was declared, with its defaults applied.
type ScheduleDef struct {
	ID ScheduleID
	Schedule
}

func (e *editor) addSchedule(d Schedule) error {
	if have, ok := e.Schedule(d.Name); ok {
		return d.compare(have.Schedule)
	}
	if btree.Len(e.scheduleNames) >= e.limits.Schedules {
		return route.TooMany(fmt.Sprintf("schedule %q", d.Name), e.limits.Schedules, "schedules")
	}
	e.putSchedule(d)
	return nil
}

// putSchedule adds a new incarnation of a schedule, in place of the one before if there is one.
func (e *editor) putSchedule(d Schedule) {
	t := e.write()
	s := &ScheduleDef{ScheduleID(t.nextID), d}
	t.nextID++
	btree.ReplaceOrInsert(e.writeSchedules(), named[*ScheduleDef]{d.Name, s})
}

// updateSchedule changes the schedule of d's name to d. It returns t itself if nothing changes. Errors: an *InvalidError; ErrNotFound.
func (t *Topology) updateSchedule(d Schedule) (*Topology, error) {
	if err := d.Validate(); err != nil {
		return t, err
	}
	have, ok := t.Schedule(d.Name)
	if !ok {
		return t, errtext.Errorf("schedule %q: %w", d.Name, engine.ErrNotFound)
	}
	d = d.WithDefaults()
	if d.compare(have.Schedule) == nil {
		return t, nil
	}
	change := editor{Topology: t}
	change.putSchedule(d)
	return change.Topology, nil
}

func (e *editor) removeSchedule(name string) {
	if _, ok := e.Schedule(name); ok {
		btree.Delete(e.writeSchedules(), named[*ScheduleDef]{name: name})
	}
}

// writeSchedules returns the tree to change. The tree is copied only by that, so if two topologies share it, no schedule has changed.
func (e *editor) writeSchedules() *btree.Tree[named[*ScheduleDef]] {
	t := e.write()
	if !e.ownSchedules {
		t.scheduleNames = btree.Clone(t.scheduleNames)
		e.ownSchedules = true
	}
	return t.scheduleNames
}

// Schedule returns the schedule of that name, and whether it exists.
func (t *Topology) Schedule(name string) (ScheduleDef, bool) {
	s, ok := btree.Get(t.scheduleNames, named[*ScheduleDef]{name: name})
	if !ok {
		return ScheduleDef{}, false
	}
	return *s.value, true
}

// Schedules yields all schedules in the order of their names.
func (t *Topology) Schedules(yield func(*ScheduleDef) bool) {
	btree.Ascend(t.scheduleNames, func(s named[*ScheduleDef]) bool { return yield(s.value) })
}

func (t *Topology) appendSchedules(dst []byte) []byte {
	dst = wire.AppendUvarint(dst, uint64(btree.Len(t.scheduleNames)))
	for s := range t.Schedules {
		dst = s.appendTo(wire.AppendUvarint(dst, uint64(s.ID)))
	}
	return dst
}

// decodeSchedules reads what appendSchedules wrote, as strictly as decodeTopology.
func (e *editor) decodeSchedules(r *wire.Reader) error {
	last := ""
	taken := map[ScheduleID]bool{}
	for range r.Count(8) {
		s := &ScheduleDef{ID: ScheduleID(r.Uvarint()), Schedule: decodeSchedule(r)}
		if r.Err() != nil || s.Name <= last || s.ID == 0 || QueueID(s.ID) >= e.nextID || taken[s.ID] {
			return wire.ErrMalformed
		}
		if s.Validate() != nil || s.compare(s.Schedule.WithDefaults()) != nil || btree.Len(e.scheduleNames) >= MaxSchedules {
			return wire.ErrMalformed
		}
		if _, queue := e.QueueByID(QueueID(s.ID)); queue {
			return wire.ErrMalformed
		}
		last = s.Name
		taken[s.ID] = true
		btree.ReplaceOrInsert(e.writeSchedules(), named[*ScheduleDef]{s.Name, s})
	}
	return r.Err()
}

// Never is the time of the next run of a schedule that has none, and later than any other time.
const Never Instant = math.MaxInt64

// schedules is the state of the schedules of a topology. The machine knows no calendar. When a schedule is due it asks the broker, with
// an EffectFire. The answer is a CmdFire with what to publish, and when to ask again. So the parser and the time zones of one broker
// decide, once, and every replica does the same. An answer for a time that is not due any more does nothing, so neither a repetition nor
// a second node can repeat a run.
//
// Invariants, tested by check:
//  1. all holds the schedules of the topology, by ascending id.
//  2. next is the earliest time of those that the broker was not asked about; 0 if there is none.
//  3. If Due is not known, the broker has been asked, and the schedule has not run after Since unless the clock on the wall was set
//     back.
//  4. Last < Due, if Due is known.
//  5. Last is set if and only if a run was counted.
type schedules struct {
	all    []*ScheduleState
	next   Instant // by the time of the machine
	offset Instant // Clock.Offset
	dated  bool    // one of them waits for a time of day
}

// ScheduleState is the state of one schedule. Its times are those of the machine or, with Cron, those of the clock on the wall, see Wall.
type ScheduleState struct {
	*ScheduleDef
	Since Instant // it runs at times after this one: when it was declared, or what succeed says
	Due   Instant // time of the next run; 0: not known yet
	Asked bool    // the broker was asked what to do at Due
	Back  bool    // Due is not known because the clock on the wall was set back to before Last
	Last  Instant // time of the last run; 0: none

	Fired, Skipped, Unroutable uint64
}

// Outcome says what happened to the run that was due.
type Outcome byte

const (
	OutcomeNone       Outcome = iota // nothing: it is the first command of a schedule, or missed runs are skipped
	OutcomeHere                      // the command holds the message, with its queues
	OutcomeElsewhere                 // the queues of the message, in other logs, have it already
	OutcomeUnroutable                // the message was routed to no queue
)

// Fire is the answer of the broker to an EffectFire:
//
//	schedule, due, outcome, fire, next, skipped; then as an enqueue, with OutcomeHere
type Fire struct {
	Schedule ScheduleID
	Due      Instant // which run it is about, as in the effect
	Outcome  Outcome
	Fire     Instant // the time for which the schedule runs: Due, or later if runs were skipped; 0 with OutcomeNone
	Next     Instant // time of the next run, or Never
	Skipped  uint64  // how many runs were skipped
}

// AppendTo appends the command. With OutcomeHere the caller appends targets and message, as in an enqueue.
func (c Fire) AppendTo(dst []byte, at Instant) []byte {
	dst = AppendHeader(dst, CmdFire, at)
	dst = wire.AppendUvarint(dst, uint64(c.Schedule))
	dst = wire.AppendVarint(dst, int64(c.Due))
	dst = append(dst, byte(c.Outcome))
	dst = wire.AppendVarint(dst, int64(c.Fire))
	dst = wire.AppendVarint(dst, int64(c.Next))
	return wire.AppendUvarint(dst, c.Skipped)
}

// DecodeFire reads a Fire. r is behind the header of the command.
func DecodeFire(r *wire.Reader) Fire {
	c := Fire{
		Schedule: ScheduleID(r.Uvarint()), Due: Instant(r.Varint()), Outcome: Outcome(r.Byte()),
		Fire: Instant(r.Varint()), Next: Instant(r.Varint()), Skipped: r.Uvarint(),
	}
	happens := c.Outcome != OutcomeNone
	if c.Outcome > OutcomeUnroutable || c.Next <= c.Due || happens != (c.Fire != 0) || happens && c.Due == 0 ||
		happens && (c.Fire < c.Due || c.Fire >= c.Next) {
		r.Fail()
	}
	return c
}

// Schedule returns the state of a schedule; nil if there is none. It belongs to the machine, which changes it in place.
func (m *Machine) Schedule(id ScheduleID) *ScheduleState { return m.schedules.find(id) }

// find returns the state of a schedule; nil if there is none.
func (g *schedules) find(id ScheduleID) *ScheduleState {
	i, ok := slices.BinarySearchFunc(g.all, id, func(a *ScheduleState, id ScheduleID) int { return cmp.Compare(a.ID, id) })
	if !ok {
		return nil
	}
	return g.all[i]
}

// follow brings the state in line with the schedules of t. New schedules begin now, and those that were updated go on.
func (g *schedules) follow(t *Topology, now Instant, out []Effect) []Effect {
	known := schedules{all: g.all}
	g.all = nil
	for s := range t.Schedules {
		if a := known.find(s.ID); a != nil {
			g.all = append(g.all, a)
			continue
		}
		a := &ScheduleState{ScheduleDef: s, Asked: true}
		a.Since = now + a.Wall(g.offset)
		if i := slices.IndexFunc(known.all, func(had *ScheduleState) bool { return had.Name == s.Name }); i >= 0 {
			a.succeed(known.all[i], now, g.offset)
		}
		g.all = append(g.all, a)
		if a.Asked {
			out = append(out, a.effect())
		}
	}
	slices.SortFunc(g.all, func(a, b *ScheduleState) int { return cmp.Compare(a.ID, b.ID) })
	g.look()
	return out
}

// succeed makes a, which begins now, continue had, the same schedule before it was updated. If its times are the same, they go on as they
// were. New times begin now. But a run that is due and has not happened stays due, and the new times begin then, so that it is not lost.
//
// a has a new id. An answer that is on its way was found by the old times, and must not decide the next one.
func (a *ScheduleState) succeed(had *ScheduleState, now, offset Instant) {
	before := *had
	for _, at := range []*Instant{&before.Since, &before.Due, &before.Last} {
		if *at != 0 && *at != Never {
			*at += a.Wall(offset) - had.Wall(offset)
		}
	}
	had = &before
	a.Last = had.Last
	a.Fired = had.Fired
	a.Skipped = had.Skipped
	a.Unroutable = had.Unroutable
	switch same := a.Cron == had.Cron && a.Every == had.Every && a.TimeZone == had.TimeZone; {
	case same || had.Due == 0:
		a.Since = had.Since
		a.Due = had.Due
		a.Asked = had.Asked
		a.Back = had.Back
	case had.Due <= now+a.Wall(offset):
		a.Since = had.Due
		a.Due = had.Due
	}
	a.Back = a.Due == 0 && a.Last > a.Since
}

// before returns the time after which the next run comes: that of the last one or, if the clock on the wall was set back beyond that,
// the time to which it was set.
func (a *ScheduleState) before() Instant {
	if a.Back {
		return a.Since
	}
	return a.Last
}

// effect asks the broker what to do at Due.
func (a *ScheduleState) effect() Effect {
	return Effect{Kind: EffectFire, Seq: uint64(a.ID), At: a.Due}
}

// ask asks the broker about all schedules that are due.
func (g *schedules) ask(now Instant, out []Effect) []Effect {
	if g.next == 0 || g.next > now {
		return out
	}
	for _, a := range g.all {
		if !a.Asked && a.Due-a.Wall(g.offset) <= now {
			a.Asked = true
			out = append(out, a.effect())
		}
	}
	g.look()
	return out
}

// look computes next and dated.
func (g *schedules) look() {
	g.next = 0
	g.dated = false
	for _, a := range g.all {
		if a.Asked || a.Due == Never {
			continue
		}
		g.dated = g.dated || a.Cron != ""
		if at := a.Due - a.Wall(g.offset); g.next == 0 || at < g.next {
			g.next = at
		}
	}
}

// lead asks again what was not answered.
func (g *schedules) lead(out []Effect) []Effect {
	for _, a := range g.all {
		if a.Asked {
			out = append(out, a.effect())
		}
	}
	return out
}

// fire carries out a CmdFire. It does nothing if the command is about another time than the one that is due, or comes too early.
func (m *Machine) fire(ref engine.Ref, size int, r *wire.Reader, out []Effect) (Applied, []Effect) {
	c := DecodeFire(r)
	if c.Outcome == OutcomeHere {
		mustDecode(CmdFire, r.Err())
	} else {
		mustDecode(CmdFire, r.Done())
	}
	a := m.schedules.find(c.Schedule)
	if a == nil || a.Due != c.Due || max(c.Due, c.Fire) > m.Now+a.Wall(m.Offset) || c.Next <= a.before() {
		return Applied{Answer: engine.Answer{Code: AnswerStale}}, out
	}
	var res Applied
	if c.Outcome == OutcomeHere {
		var refused []Refusal
		refused, out = m.refusing(nil, dying{}, size, *r, out)
		if len(refused) > 0 {
			return Applied{Answer: refusedAnswer(0, refused)}, out
		}
		res, out = m.enqueue(ref, size, r, arrivesDecided, out)
		if res.Answer.Code != AnswerOK {
			return res, out
		}
	}
	a.Skipped += c.Skipped
	switch c.Outcome {
	case OutcomeNone:
	case OutcomeHere, OutcomeElsewhere:
		a.Fired++
	case OutcomeUnroutable:
		a.Unroutable++
	}
	switch {
	case c.Fire != 0:
		a.Last = c.Fire
	case a.Back:
		a.Last = min(a.Last, c.Next-1) // the clock on the wall shows that time again
	}
	a.Due = c.Next
	a.Asked = false
	a.Back = false
	m.schedules.look()
	return res, m.schedules.ask(m.Now, out)
}

// appendTo encodes the state for a snapshot, behind the topology: for each schedule by ascending id since, due, asked, last, fired,
// skipped, unroutable.
func (g *schedules) appendTo(dst []byte) []byte {
	for _, a := range g.all {
		dst = wire.AppendVarint(dst, int64(a.Since))
		dst = wire.AppendVarint(dst, int64(a.Due))
		dst = wire.AppendBool(dst, a.Asked)
		dst = wire.AppendVarint(dst, int64(a.Last))
		dst = wire.AppendUvarint(dst, a.Fired)
		dst = wire.AppendUvarint(dst, a.Skipped)
		dst = wire.AppendUvarint(dst, a.Unroutable)
	}
	return dst
}

func decodeScheduleStates(r *wire.Reader, t *Topology, offset Instant, timed bool) (g schedules) {
	g.offset = offset
	g.follow(t, 0, nil)
	for _, a := range g.all {
		a.Since = Instant(r.Varint())
		a.Due = Instant(r.Varint())
		a.Asked = r.Bool()
		a.Last = Instant(r.Varint())
		a.Fired = r.Uvarint()
		a.Skipped = r.Uvarint()
		a.Unroutable = r.Uvarint()
		a.Back = timed && a.Due == 0 && a.Last > a.Since
		if a.Due == 0 && (!a.Asked || a.Last > a.Since && !a.Back) || a.Due != 0 && a.Last >= a.Due ||
			(a.Last != 0) != (a.Fired+a.Unroutable > 0) {
			r.Fail()
		}
	}
	g.look()
	return g
}
