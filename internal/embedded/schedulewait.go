package embedded

import (
	"cmp"
	"maps"
	"slices"
	"time"

	"github.com/boursemq/bourse/internal/invariant"
	"github.com/boursemq/bourse/internal/model"
)

// scheduleWait holds back the runs of stored schedules after a start, until the program has declared them or Options.ScheduleWait has
// passed. Without it, a schedule that a new release has changed or removed would run once more by its old definition.
//
// Each schedule is released separately, because no call says that the program has declared everything. Reconcile with Prune needs no
// special rule: it deletes whatever it does not name.
//
// The machine is unaware of the wait: it has reported a due run, and simply gets the command later. All instants here are on the node's own
// clock, which neither a correction nor the cluster's time moves.
type scheduleWait struct {
	scheduler *scheduler    // fixed by start, like all fields above stopTimer
	limit     time.Duration // Options.ScheduleWait
	opened    model.Instant
	begun     chan struct{} // closed when begin has returned

	stopTimer func() bool // nil: no timer was set; owned by the scheduler's goroutine, and by stop after that

	mu      invariant.Mutex // guards below; leaf lock
	ends    model.Instant   // 0: the wait has not begun, because the program cannot declare yet
	timed   bool            // a timer is set for ends
	awaited map[string]*awaitedSchedule
}

// start begins the wait. In a cluster it begins only when this node has joined: declarations block until then, and after a restart of all
// nodes that can take arbitrarily long.
func (w *scheduleWait) start(s *scheduler) {
	w.opened = s.broker.Clock.Own()
	w.scheduler = s
	w.limit = s.broker.opts.ScheduleWait
	w.begun = make(chan struct{})
	w.awaited = make(map[string]*awaitedSchedule)
	if s.broker.Mode.Joining() {
		go w.begin() // ends with the join or when the scheduler stops; stop waits for it
	} else {
		w.begin()
	}
}

func (w *scheduleWait) begin() {
	defer close(w.begun)
	if w.limit == model.NoWait || w.scheduler.broker.Mode.AwaitReady(w.scheduler.Ctx) != nil {
		return
	}
	ends := w.scheduler.broker.Clock.Own() + model.Instant(w.limit)
	w.mu.Lock()
	w.ends = ends
	w.mu.Unlock()
	w.wake() // so that admit sets the timer
}

// stop must be called after the scheduler has stopped.
func (w *scheduleWait) stop() {
	<-w.begun
	if w.stopTimer != nil {
		w.stopTimer()
	}
}

// admit reports whether the due run of a may happen, and returns the time as of which to decide it. That is the present, except for a run
// that was held: it is decided as it would have been without the wait, so that CatchUp skips nothing because of the wait.
//
// ahead is the schedule's time minus the node's. After false, the scheduler gets the schedule again when it is released.
func (w *scheduleWait) admit(a *model.ScheduleState, ahead model.Instant) (asOf model.Instant, ok bool) {
	clock := w.scheduler.broker.Clock
	now, shift := clock.Own(), clock.Skew()+ahead
	if w.limit == model.NoWait || a.Due == 0 || a.DueInPause() { // the last two only ask for the time of the next run
		return now + shift, true
	}
	w.mu.Lock()
	s := w.awaited[a.Name]
	switch {
	case s != nil && s.released:
	case w.overLocked(now):
		s.release(w.ends)
	case a.Since > w.opened+shift, s != nil && s.id != a.ID: // created or changed since the start, maybe on another node
		s.release(now)
	default:
		pause := w.parkLocked(a, now)
		w.mu.Unlock()
		if pause > 0 {
			w.stopTimer = clock.AfterFunc(pause, w.ring)
		}
		return 0, false
	}
	defer w.mu.Unlock()
	// A run that was held counts as punctual only for model.MissedAfter. If it is still due then, it is late for another reason, such as a
	// full queue.
	if s != nil && s.id != 0 && a.Due <= s.until+shift && time.Duration(now-s.until) <= model.MissedAfter {
		return min(max(a.Due, s.since+shift), now+shift), true
	}
	return now + shift, true
}

func (w *scheduleWait) overLocked(now model.Instant) bool { return w.ends != 0 && now >= w.ends }

// parkLocked holds the run of a. It returns the duration of the timer that the caller must set, or 0.
func (w *scheduleWait) parkLocked(a *model.ScheduleState, now model.Instant) time.Duration {
	if w.awaited[a.Name] == nil {
		w.awaited[a.Name] = &awaitedSchedule{id: a.ID, since: now}
	}
	w.awaited[a.Name].parked = true
	if w.timed || w.ends == 0 {
		return 0
	}
	w.timed = true
	return time.Duration(w.ends - now)
}

// ring is called when the timer for the end of the wait expires.
func (w *scheduleWait) ring() {
	w.mu.Lock()
	w.timed = false
	w.mu.Unlock()
	w.wake()
}

// wake hands all parked schedules back to the scheduler.
func (w *scheduleWait) wake() {
	var parked []model.ScheduleID
	w.mu.Lock()
	for _, s := range w.awaited {
		if s.parked {
			s.parked = false
			parked = append(parked, s.id)
		}
	}
	w.mu.Unlock()
	slices.Sort(parked) // the order in which the machine reports them
	for _, id := range parked {
		w.scheduler.add(id)
	}
}

// declared releases the schedules in ds. The topology must already have these definitions.
func (w *scheduleWait) declared(ds []model.Declaration) {
	if w.limit != model.NoWait && w.releaseAll(ds, w.scheduler.broker.Clock.Own()) {
		w.wake()
	}
}

// releaseAll releases the schedules in ds, and reports whether one of them is parked.
func (w *scheduleWait) releaseAll(ds []model.Declaration, now model.Instant) (parked bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.overLocked(now) {
		return false
	}
	for _, d := range ds {
		if d, ok := d.(model.Schedule); ok {
			s := cmp.Or(w.awaited[d.Name], new(awaitedSchedule))
			s.release(now)
			w.awaited[d.Name] = s
			parked = parked || s.parked
		}
	}
	if len(w.awaited) > 2*model.MaxSchedules {
		t := w.scheduler.broker.Routes.Load()
		maps.DeleteFunc(w.awaited, func(name string, _ *awaitedSchedule) bool { _, exists := t.Schedule(name); return !exists })
	}
	return parked
}

// holds reports whether a run of a is due and held.
func (w *scheduleWait) holds(a *model.ScheduleState) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	s := w.awaited[a.Name]
	return a.Asked && s != nil && s.parked && !s.released && s.id == a.ID
}

// awaitedSchedule is a schedule that was declared or became due during the wait. It is keyed by name, because an update changes the id.
type awaitedSchedule struct {
	id       model.ScheduleID // of the definition whose run was held; 0: none was
	parked   bool             // the scheduler must be told to look at id again
	released bool
	since    model.Instant // when the run was first held
	until    model.Instant // when the schedule was released
}

// release ends the wait of s, which may be nil.
func (s *awaitedSchedule) release(at model.Instant) {
	if s != nil && !s.released {
		s.released = true
		s.until = at
	}
}
