package machine

import (
	"cmp"
	"maps"
	"slices"
	"time"

	"github.com/boursemq/bourse/internal/model"
)

// The pause and the limits of one message group, in the naive model of reference_machine_test.go.

type plainControl struct {
	paused bool
	limits model.GroupLimits
	credit *plainQueue // a queue that has the group's own rate as its Rate
}

// blocked reports whether a group is paused or at one of its limits.
func (q *plainQueue) blocked(group string) bool {
	c := q.controls[group]
	limit := cmp.Or(c.limits.Concurrency, q.def.GroupConcurrency)
	return c.paused || limit != model.NoLimit && q.counted(group) >= limit || q.rateOf(group).heldUntil() != 0
}

func (q *plainQueue) pausedReady() (n int) {
	for _, m := range q.messages {
		if m.state == plainReady && q.controls[m.group].paused {
			n++
		}
	}
	return n
}

func (q *plainQueue) control(change model.GroupChange) {
	c, rate := q.controls[change.Group], change.Limits.Rate
	if rate.Deliveries > 0 {
		rate.Per = cmp.Or(rate.Per, time.Second)
		rate.Burst = cmp.Or(rate.Burst, rate.Deliveries)
	}
	switch {
	case change.Action != model.GroupSetLimits:
		c.paused = change.Action == model.GroupPause
	case rate == c.limits.Rate:
		c.limits.Concurrency = change.Limits.Concurrency
	default:
		c.limits = model.GroupLimits{Concurrency: change.Limits.Concurrency, Rate: rate}
		c.credit = nil
		if rate.Deliveries != 0 {
			c.credit = &plainQueue{}
		}
		if rate.Deliveries > 0 {
			c.credit.def.Rate = rate
			c.credit.credit.number.SetInt64(int64(rate.Burst))
		}
	}
	if q.controls == nil {
		q.controls = map[string]plainControl{}
	}
	q.controls[change.Group] = c
	if c == (plainControl{}) {
		delete(q.controls, change.Group)
	}
}

func drawn[T any](w *walker, of ...T) T { return of[w.rng.IntN(len(of))] }

func (w *walker) controlGroup() {
	c := ControlGroup{Queue: w.queueID()}
	c.Group = drawn(w, "a", "a", "b", "b", "c", "idle")
	c.Action = drawn(w, model.GroupPause, model.GroupResume, model.GroupResume, model.GroupSetLimits, model.GroupSetLimits)
	if c.Action == model.GroupSetLimits {
		c.Limits.Concurrency = drawn(w, 0, 0, 1, 3, model.NoLimit)
		c.Limits.Rate = drawn(w, model.Rate{}, model.Rate{}, model.Rate{Deliveries: model.NoLimit}, model.Rate{Deliveries: 1},
			model.Rate{Deliveries: 1, Per: time.Minute}, model.Rate{Deliveries: 3, Per: 20 * time.Second, Burst: 2})
	}
	if q := w.p.queue(c.Queue); q != nil && c.Action == model.GroupSetLimits && w.one(3) {
		c.Limits.Rate = q.controls[c.Group].limits.Rate
	}
	at := w.at()
	res := w.propose(at, c.AppendTo(nil, at))
	code := AnswerGone
	if q := w.p.queue(c.Queue); q != nil {
		code = AnswerOK
		q.control(c.GroupChange)
		q.settled(&w.want)
	}
	w.agree(res.Answer.Code, code)
}

// controls compares the groups that are paused or have limits, and checks that the age of the backlog is that of another message.
func (w *walker) controls(q *Queue, p *plainQueue) {
	w.t.Helper()
	names, paused := slices.Sorted(maps.Keys(p.controls)), 0
	listed := q.ConfiguredGroups("", len(names)+1, w.p.now)
	w.same("configured groups", len(listed), len(names))
	for i, g := range listed {
		c := p.controls[names[i]]
		w.same("control", plainControl{g.Paused, g.Limits, c.credit}, c)
		w.same("configured group", g.ID, names[i])
		paused += int(bit(c.paused))
	}
	stats := q.Stats()
	w.same("paused groups", stats.PausedGroups, paused)
	w.same("paused messages", stats.PausedReady, p.pausedReady())
	if stats.PausedReady == 0 {
		return
	}
	w.count.pausedGroups++
	oldest := q.Oldest(w.p.now)
	isAge := func(m *plainMessage) bool {
		return m.state == plainReady && !p.controls[m.group].paused && time.Duration(w.p.now-m.arrived) == oldest
	}
	w.same("the age is that of an unpaused message", slices.ContainsFunc(p.messages, isAge), stats.Ready > stats.PausedReady)
	w.same("an age without such a message", stats.Ready == stats.PausedReady && oldest != 0, false)
}
