package machine

import (
	"fmt"
	"reflect"
	"slices"
	"strings"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/logapi"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/topology"
)

// Goal: schedules are part of the walks of TestMachineModel and of the scripts. Method: what the naive model, its walker and the
// scripts do for queues, for schedules.

// plainSchedule is a schedule, and what the outside was asked about it.
type plainSchedule struct {
	id         model.ScheduleID
	def        model.Schedule // with defaults
	since      model.Instant  // its times come after this
	due, last  model.Instant
	asked      bool
	fired      uint64
	skipped    uint64
	unroutable uint64
}

// answerSchedule carries out an answer. kept is how many queues took the message.
func (p *plainMachine) answerSchedule(
	c model.ScheduleRun, ref logapi.Ref, size uint32, msg model.Message, targets []model.QueueID, r *report,
) (code uint64, kept int) {
	for _, s := range p.schedules {
		if s.id != c.Schedule || s.due != c.Due || c.Due > p.now || c.RunAt > p.now || c.Next <= s.last {
			continue
		}
		switch c.Outcome {
		case model.OutcomeHere:
			if p.refusing(nil, size, msg, targets, r) {
				return AnswerFull, 0
			}
			code, kept = p.bring(ref, size, msg, false, targets, r)
			if code != AnswerOK {
				return code, kept
			}
			s.fired++
		case model.OutcomeElsewhere:
			s.fired++
		case model.OutcomeUnroutable:
			s.unroutable++
		}
		if c.Outcome != model.OutcomeNone {
			s.last = c.RunAt
		}
		s.skipped += c.Skipped
		s.due = c.Next
		s.asked = false
		p.ask(r)
		return AnswerOK, kept
	}
	return AnswerStale, 0
}

// ask asks about every schedule that is due.
func (p *plainMachine) ask(r *report) {
	for _, s := range p.schedules {
		if !s.asked && s.due <= p.now {
			s.asked = true
			r.runs = append(r.runs, plainRun{s.id, s.due})
		}
	}
}

func (p *plainMachine) scheduleNamed(name string) *plainSchedule {
	for _, s := range p.schedules {
		if s.def.Name == name {
			return s
		}
	}
	return nil
}

func (p *plainMachine) declareSchedule(def model.Schedule, r *report) error {
	p.endUnused(r)
	if have := p.scheduleNamed(def.Name); have != nil {
		if !reflect.DeepEqual(have.def, def) {
			return engine.ErrPrecondition
		}
		return nil
	}
	p.schedules = append(p.schedules, &plainSchedule{id: model.ScheduleID(p.nextID), def: def, since: p.now, asked: true})
	r.runs = append(r.runs, plainRun{model.ScheduleID(p.nextID), 0})
	p.nextID++
	r.topology = true
	return nil
}

// updateSchedule changes a schedule, which gets a new id. If its times change, the first new one comes after now, or after the run that is
// due.
func (p *plainMachine) updateSchedule(def model.Schedule, r *report) error {
	p.endUnused(r)
	s := p.scheduleNamed(def.Name)
	if s == nil {
		return engine.ErrNotFound
	}
	if reflect.DeepEqual(s.def, def) {
		return nil
	}
	if s.def.Every != def.Every && s.due != 0 {
		s.asked = true
		if s.due > p.now {
			s.since = p.now
			s.due = 0
		} else {
			s.since = s.due
		}
	}
	s.id = model.ScheduleID(p.nextID)
	s.def = def
	p.nextID++
	p.schedules = append(slices.DeleteFunc(p.schedules, func(o *plainSchedule) bool { return o == s }), s)
	if s.asked {
		r.runs = append(r.runs, plainRun{s.id, s.due})
	}
	r.topology = true
	return nil
}

func (p *plainMachine) deleteSchedule(name string, r *report) {
	p.endUnused(r)
	n := len(p.schedules)
	p.schedules = slices.DeleteFunc(p.schedules, func(s *plainSchedule) bool { return s.def.Name == name })
	r.topology = r.topology || len(p.schedules) < n
}

// schedule declares, changes or deletes one of few schedules.
func (w *walker) schedule() {
	at := w.at()
	def := model.Schedule{Name: []string{"s0", "s1", "s2"}[w.rng.IntN(3)], Every: time.Duration(1+w.rng.IntN(2)) * time.Second}
	switch w.rng.IntN(6) {
	case 0, 1:
		res := w.propose(at, AppendRemove(nil, at, 0, 0, []model.Declaration{def}))
		w.p.deleteSchedule(def.Name, &w.want)
		w.agree(res.Answer.Code, AnswerOK)
		return
	case 2, 3:
		def.CatchUp = model.CatchUp(w.rng.IntN(2))
		res := w.propose(at, AppendUpdate(nil, at, 0, def))
		w.refusal(res, w.p.updateSchedule(def, &w.want))
		return
	}
	res := w.propose(at, AppendDeclare(nil, at, 0, topology.Limits{}, []model.Declaration{def}))
	w.refusal(res, w.p.declareSchedule(def, &w.want))
}

// answerSchedule answers a question about a schedule, sometimes wrongly.
func (w *walker) answerSchedule() {
	c := model.ScheduleRun{Schedule: model.ScheduleID(w.rng.IntN(20)), Due: w.clock}
	if len(w.p.schedules) > 0 {
		s := w.p.schedules[w.rng.IntN(len(w.p.schedules))]
		c.Schedule = s.id
		c.Due = s.due
	}
	at, msg := w.at(), w.message()
	if w.one(10) {
		c.Due += model.Instant(time.Second)
	}
	base := c.Due
	if base == 0 {
		base = at
	} else if !w.one(4) {
		c.Outcome = model.RunOutcome(w.rng.IntN(4))
	}
	c.Next = base + model.Instant(1+w.rng.IntN(3))*model.Instant(500*time.Millisecond)
	if c.Outcome != model.OutcomeNone {
		c.RunAt = c.Due + model.Instant(w.rng.IntN(int(c.Next-c.Due)))*model.Instant(w.rng.IntN(2))
	}
	if w.one(5) {
		c.Skipped = uint64(w.rng.IntN(5))
	}
	cmd := c.AppendTo(nil, at)
	var targets []model.QueueID
	var size uint32
	if c.Outcome == model.OutcomeHere {
		targets = w.targets()
		cmd, size = w.append(model.AppendTargets(cmd, targets), msg, nil)
	}
	res := w.propose(at, cmd)
	code, kept := w.p.answerSchedule(c, w.ref, size, msg, targets, &w.want)
	w.same("kept", res.Kept, kept)
	if code == AnswerOK {
		w.count.runs++
	}
	w.agree(res.Answer.Code, code)
}

// schedules compares the state of the schedules with the model's.
func (w *walker) schedules() {
	w.t.Helper()
	w.same("schedules", len(w.m.schedules.all), len(w.p.schedules))
	for i, a := range w.m.schedules.all {
		got := plainSchedule{a.ID, a.Schedule, a.Since, a.Due, a.Last, a.Asked, a.Fired, a.Skipped, a.Unroutable}
		if !reflect.DeepEqual(got, *w.p.schedules[i]) {
			w.t.Fatalf("schedule %+v, want %+v", got, *w.p.schedules[i])
		}
	}
}

// schedule is the definition that a command names.
func (a *scriptArgs) schedule() model.Schedule {
	d := model.Schedule{Name: a.word(1), Every: a.duration("every", time.Hour)}
	if a.has("one") {
		d.CatchUp = model.CatchUpOne
	}
	return d
}

// schedule is the present schedule of that name, or the number after an @: s@2 is the schedule with id 2.
func (s *script) schedule(name string) model.ScheduleID {
	if _, id, ok := strings.Cut(name, "@"); ok {
		return model.ScheduleID(s.atoi(id))
	}
	def, ok := s.m.Topology.Schedule(name)
	require.True(s.t, ok, "no schedule %q", name)
	return def.ID
}

func (s *script) scheduleName(id model.ScheduleID) string {
	if a := s.m.schedules.find(id); a != nil {
		return a.Name
	}
	return fmt.Sprintf("@%d", id)
}

// timeOf is when, with words for what is no time.
func (s *script) timeOf(at model.Instant) string {
	switch at {
	case 0:
		return "none"
	case model.Never:
		return "never"
	}
	return s.when(at)
}

// answerSchedule carries out the command of that name.
func (s *script) answerSchedule(a *scriptArgs) {
	at := func(name string, otherwise model.Instant) model.Instant {
		if v, ok := a.value[name]; ok && v == "never" {
			return model.Never
		} else if ok {
			return s.start + model.Instant(s.duration(v))
		}
		return otherwise
	}
	c := model.ScheduleRun{Schedule: s.schedule(a.word(1)), Skipped: uint64(a.number("skipped", 0))}
	if present := s.m.schedules.find(c.Schedule); present != nil {
		c.Due = present.Due
	}
	c.Due = at("due", c.Due)
	c.Next = at("next", 0)
	switch {
	case a.has("elsewhere"):
		c.Outcome = model.OutcomeElsewhere
	case a.has("unroutable"):
		c.Outcome = model.OutcomeUnroutable
	case len(a.words) > 2:
		c.Outcome = model.OutcomeHere
	}
	if c.Outcome != model.OutcomeNone {
		c.RunAt = at("at", c.Due)
	}
	if cmd := c.AppendTo(nil, s.now); c.Outcome == model.OutcomeHere {
		a.words = a.words[1:] // what message reads stands where an enqueue has it
		s.message(a, model.AppendTargets(cmd, s.queues(a.word(2))), len(s.queues(a.word(2))))
	} else {
		s.apply(cmd)
	}
}

func (s *script) showSchedule(id model.ScheduleID) {
	a := s.m.schedules.find(id)
	s.say("%s: next %s, asked %v, last %s, fired %d, skipped %d, unroutable %d",
		a.Name, s.timeOf(a.Due), a.Asked, s.timeOf(a.Last), a.Fired, a.Skipped, a.Unroutable)
}
