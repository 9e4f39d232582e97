package clocks

import (
	"slices"
	"sync"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/test/inspect"
)

// period is that of every schedule.
const period = 30 * time.Minute

// A schedule is a subject that runs once in each period.
type schedule bourse.Schedule

var schedules = map[string]schedule{
	"Cron, CatchUpSkip":        {Cron: "*/30 * * * *", CatchUp: bourse.CatchUpSkip},
	"Cron, CatchUpOne":         {Cron: "*/30 * * * *", CatchUp: bourse.CatchUpOne},
	"Cron, CatchUpAll":         {Cron: "*/30 * * * *", CatchUp: bourse.CatchUpAll},
	"Cron by hour, CatchUpAll": {Cron: "0,30 0-23 * * *", CatchUp: bourse.CatchUpAll}, // it has other rules for a clock that goes back
	"Every, CatchUpSkip":       {Every: period, CatchUp: bourse.CatchUpSkip},
	"Every, CatchUpOne":        {Every: period, CatchUp: bourse.CatchUpOne},
	"Every, CatchUpAll":        {Every: period, CatchUp: bourse.CatchUpAll},
}

// catchUpLimits has how late a run may be before its policy skips it.
var catchUpLimits = map[bourse.CatchUp]time.Duration{bourse.CatchUpSkip: 0, bourse.CatchUpOne: period}

// run is a message of a schedule.
type run struct {
	scheduled time.Time // its Timestamp, which is also in its ID
	came      time.Time // the true time
}

// recorder is the program of a schedule. It declares the schedule at each start, and consumes its messages.
type recorder struct {
	mu   sync.Mutex
	runs []run
}

func (r *recorder) begin(w *world, s schedule) {
	s.Name = "s"
	s.Message.RoutingKey = "q"
	w.onStart = func() {
		w.declare(bourse.Queue{Name: "q"}, bourse.Schedule(s))
		sub, err := w.b.Subscribe(ctx, "q", bourse.SubscribeOptions{})
		require.NoError(w, err)
		go func() { // ends with the broker
			for d, err := sub.Next(ctx); err == nil; d, err = sub.Next(ctx) {
				r.mu.Lock()
				r.runs = append(r.runs, run{d.Timestamp.UTC(), w.now()})
				r.mu.Unlock()
				_ = d.AckSync(ctx) // a lost ack would show as a repeat
			}
		}()
	}
	w.onStart()
}

func (r *recorder) all() []run {
	r.mu.Lock()
	defer r.mu.Unlock()
	return slices.Clone(r.runs)
}

func (s schedule) check(w *world, h history) {
	var r recorder
	e := h.live(w, func() { r.begin(w, s) })
	w.pass(3*period + 2*maxLateness)
	if s.Cron != "" {
		s.judgeCron(w, e, r.all())
	} else {
		s.judgeEvery(w, e, r.all())
	}
	if missed := inspect.Stats(w, w.b).Schedules[0].Missed; !missed.IsZero() && e.wrongBy < 0 {
		require.False(w, missed.Before(e.earliestRun()), "it reports a missed run at %v, before the declaration", missed)
	}
}

// earliestRun returns the time from which a schedule may catch up. That is its declaration, except for exemption 4.
func (e events) earliestRun() time.Time {
	switch {
	case e.begins != whileWrong || e.wrongBy > 0:
		return e.began
	case e.cause != firstBoot:
		return beginning
	case e.wrongBy == decadesBehind:
		return e.began
	}
	return e.began.Add(e.wrongBy)
}

// expect returns the time at which a run that is due at a true time must come. ok is false if CatchUp lets it be skipped. The broker cannot
// run it during any of the gaps.
func (s schedule) expect(due time.Time, gaps [][2]time.Time) (at time.Time, ok bool) {
	at = due
	for _, gap := range gaps {
		if !at.Before(gap[0]) && !at.After(gap[1]) {
			at = gap[1]
		}
	}
	switch s.CatchUp {
	case bourse.CatchUpSkip:
		return at, at.Equal(due)
	case bourse.CatchUpOne:
		return at, at.Sub(due) < period-maxLateness
	case bourse.CatchUpAll:
	}
	return at, true
}

func (s schedule) judgeCron(w *world, e events, runs []run) {
	ahead := e.sawWrongClock() && e.wrongBy > 0
	whileWrong := func(at time.Time) bool { return e.sawWrongClock() && !at.Before(e.wentWrong) && at.Before(e.corrected) }
	came := map[time.Time]time.Time{}
	for _, r := range runs {
		if whileWrong(r.came) && r.came.Add(e.wrongBy).Before(r.scheduled) {
			w.Errorf("the run of %v has come at %v, before even the wrong clock showed that time", r.scheduled, r.came)
		}
		if whileWrong(r.came) && (ahead || e.cause == step || e.begins != before) { // exemptions 1 and 3
			continue
		}
		require.False(w, r.came.Before(r.scheduled), "the run of %v has come early, at %v", r.scheduled, r.came)
		require.NotContains(w, came, r.scheduled, "a run has happened again at %v", r.came)
		came[r.scheduled] = r.came
		if whileWrong(r.came) {
			continue // it was for a time before the declaration, so it repeats nothing
		}
		require.False(w, r.scheduled.Before(e.earliestRun()), "it catches up on %v, before the declaration", r.scheduled)
		if limit, ok := catchUpLimits[s.CatchUp]; ok {
			require.WithinDuration(w, r.scheduled, r.came, limit+maxLateness, "it should have been skipped")
		}
	}

	gaps := e.down
	if e.sawWrongClock() {
		gaps = append(gaps, [2]time.Time{e.wentWrong, e.corrected})
		slices.SortFunc(gaps, func(a, b [2]time.Time) int { return a[0].Compare(b[0]) })
	}
	for due := e.began.Truncate(period).Add(period); due.Before(w.now().Add(-maxLateness)); due = due.Add(period) {
		at, must := s.expect(due, gaps)
		if must && !(ahead && at.Equal(e.corrected)) { // by exemption 1, those of the wrong clock took the place of these
			require.Contains(w, came, due, "a run is missing")
			require.WithinDuration(w, at, came[due], maxLateness, "the run of %v", due)
		}
	}
}

// judgeEvery goes by the times at which the runs have come, since their timestamps are those of the wrong clock.
func (s schedule) judgeEvery(w *world, e events, runs []run) {
	stamps := map[time.Time]bool{}
	for _, r := range runs {
		require.NotContains(w, stamps, r.scheduled, "two runs have one ID")
		stamps[r.scheduled] = true
	}
	from, gaps := e.began, e.down
	if early, late := e.tolerance(); early != 0 || late != 0 {
		// Exemptions 2 and 5 have shifted the periods. They count from the first regular run after that.
		gaps = gaps[1:]
		i := slices.IndexFunc(runs, func(r run) bool { return r.came.After(e.down[0][1].Add(time.Second)) })
		require.GreaterOrEqual(w, i, 0, "it has stopped")
		from = runs[i].came
		require.WithinDuration(w, e.down[0][1], from, period+maxLateness)
		runs = runs[i+1:]
	} else if e.cause == suspend {
		gaps = gaps[1:]
	}
	for due := from.Add(period); !due.After(w.now()); due = due.Add(period) {
		at, must := s.expect(due, gaps)
		came := len(runs) > 0 && !runs[0].came.Before(at.Add(-time.Second)) && runs[0].came.Sub(at) <= maxLateness
		mayCome := must || at.Sub(due) <= maxLateness || s.CatchUp == bourse.CatchUpOne && at.Sub(due) <= period
		require.True(w, came || !must, "no run at %v, but %v", at, runs)
		if came && mayCome {
			runs = runs[1:]
		}
	}
	require.Empty(w, runs, "these runs are too many")
}
