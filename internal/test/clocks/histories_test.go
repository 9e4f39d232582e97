package clocks

// Goal: once the clock is right again, nothing has come early, been dropped early or happened twice, and nothing is more than a minute
// late. Method: each subject lives through each history, alone in its broker, since the commands of a second subject would hide that an
// idle broker has missed a step. The oracles know the true time.
//
// Exempt is what a broker cannot know:
//
//  1. DeliverAt and Cron follow a clock that is ahead.
//  2. A step between a stop and the next start looks like downtime. A boot that is ahead adds to the downtime. A boot that is behind hides
//     it, and after a kill the downtime begins at the last write.
//  3. Cron follows a clock that is set back while the broker runs, and may repeat runs until that is undone. The step looks like the
//     correction of a clock that was ahead, after which a schedule must not stand still for months.
//  4. A schedule with Cron that was declared on a clock that is behind may catch up on runs from before its declaration: since the broker
//     last wrote with a right clock, or else over the whole correction. That looks like the end of a suspend, in which runs were really
//     missed, unless the clock showed an impossible year.
//  5. Durations stand still during a suspend, as the manual says. Its end looks like the correction of a clock that was behind.

import (
	"fmt"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/test/testenv"
)

// A cause is how a clock becomes wrong.
type cause string

const (
	firstBoot cause = "first boot" // the directory is new
	reboot    cause = "reboot"
	step      cause = "step" // while the broker runs
	suspend   cause = "suspend"
)

// A phase is when the subject begins.
type phase string

const (
	before     phase = "before"
	whileWrong phase = "while wrong"
	afterwards phase = "afterwards" // at the moment of the correction, and the process stops at once
)

const (
	rightFor    = 7 * time.Hour
	wrongFor    = 70 * time.Minute // twice, with or without a restart in between
	idleFor     = 6 * time.Hour
	downFor     = 20 * time.Minute
	maxLateness = time.Minute
)

// decadesBehind sets the clock to 1970. Like real errors, none of these is a multiple of the period of a schedule.
const decadesBehind = -(60*365*day + 11*time.Second)

var clockErrors = []time.Duration{
	-(5*time.Hour + 7*time.Second), -(90*day + 13*time.Second), decadesBehind,
	5*time.Hour + 7*time.Second, 90*day + 13*time.Second, 30*365*day + 11*time.Second,
}

// history is what happens to a clock and a process.
type history struct {
	cause    cause
	wrongBy  time.Duration // or the length of a suspend
	begins   phase
	restarts bool // also while the clock is wrong
	ending   ending
}

func (h history) String() string {
	return fmt.Sprintf("%s by %v,begins %s,restarts %v,%s", h.cause, h.wrongBy, h.begins, h.restarts, h.ending)
}

func histories() (all []history) {
	for _, cause := range []cause{firstBoot, reboot, step, suspend} {
		for _, wrongBy := range clockErrors {
			for _, begins := range []phase{before, whileWrong, afterwards} {
				if cause == firstBoot && begins == before || cause == suspend && (wrongBy < 0 || wrongBy > day) {
					continue
				}
				for _, ending := range []ending{closed, killed, powerCut} {
					all = append(all, history{cause, wrongBy, begins, false, ending}, history{cause, wrongBy, begins, true, ending})
				}
			}
		}
	}
	return all
}

// events has the true times of what has happened in a history.
type events struct {
	history
	began     time.Time // the subject
	wentWrong time.Time
	corrected time.Time
	down      [][2]time.Time // from each stop to the next start
}

// live takes a world through the history. It returns after the last start.
func (h history) live(w *world, begin func()) events {
	e := events{history: h}
	beginIn := func(p phase) {
		if p == h.begins {
			e.began = w.now()
			begin()
		}
	}
	restart := func(meanwhile func()) {
		w.stop(h.ending)
		stopped := w.now()
		w.pass(downFor)
		meanwhile()
		e.down = append(e.down, [2]time.Time{stopped, w.now()})
		w.start()
	}
	goWrong := func() {
		e.wentWrong = w.now()
		if h.cause == suspend {
			w.clock.suspended.Add(int64(h.wrongBy))
			e.down = append(e.down, [2]time.Time{e.wentWrong, w.now()})
		} else {
			w.setWrongBy(h.wrongBy)
		}
	}

	if h.cause == firstBoot {
		goWrong()
		w.start()
	} else {
		w.start()
		w.declare(bourse.Exchange{Name: "old"}) // or a power cut would leave a directory that is as good as new
		beginIn(before)
		w.pass(rightFor)
		if h.cause == reboot {
			restart(goWrong)
		} else {
			goWrong()
		}
	}
	beginIn(whileWrong)
	w.pass(wrongFor)
	if h.restarts {
		restart(func() {})
	}
	w.pass(wrongFor)
	w.setWrongBy(0)
	e.corrected = w.now()
	beginIn(afterwards)
	if h.begins != afterwards {
		w.pass(idleFor)
	}
	restart(func() {})
	return e
}

// sawWrongClock reports whether the subject existed while the clock was wrong.
func (h history) sawWrongClock() bool { return h.begins != afterwards && h.cause != suspend }

// tolerance returns by how much exemptions 2 and 5 let a duration end early or late.
func (h history) tolerance() (early, late time.Duration) {
	switch {
	case h.begins != before:
		return 0, 0
	case h.cause == suspend:
		return -h.wrongBy, h.wrongBy
	case h.cause != reboot:
		return 0, 0
	case h.wrongBy > 0:
		return h.wrongBy, 0
	case h.ending == closed:
		return 0, downFor
	}
	return 0, min(rightFor+downFor, -h.wrongBy)
}

// A subject is something that depends on time.
type subject interface {
	// check takes the subject through a history, and judges it.
	check(w *world, h history)
}

func TestEverythingThatDependsOnTime(t *testing.T) {
	subjects := map[string]subject{}
	for name, s := range timers {
		subjects[name] = s
	}
	for name, s := range schedules {
		subjects[name] = s
	}
	all := histories()
	oneIn := testenv.Size(testenv.Quick(150, 36), 1)
	for name, s := range subjects {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			random := rand.New(rand.NewPCG(uint64(testenv.Seed()), uint64(len(name))))
			for _, h := range all {
				if random.IntN(oneIn) == 0 {
					t.Run(h.String(), func(t *testing.T) { inWorld(t, func(w *world) { s.check(w, h) }) })
				}
			}
		})
	}
}
