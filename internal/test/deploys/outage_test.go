package deploys

// Goal: service resumes within 3 seconds of the store, and no outage under 8 seconds changes the owner. Method: cross the length of an
// outage that swallows requests, its place between two renewals, whom it hits, and the load. The oracle watches the minute after it.

import (
	"fmt"
	"testing"
	"time"

	"github.com/boursemq/bourse/internal/test/buckettest"
	"github.com/boursemq/bourse/internal/test/testenv"
)

const (
	renewEvery = 10 * time.Second
	twoLeases  = 48 * time.Second
)

// reach says whom an outage hits.
type reach struct {
	name                  string
	hasStandby            bool
	hitsOwner, hitsOthers bool
}

var reaches = []reach{
	{name: "alone", hitsOwner: true},
	{name: "owner", hasStandby: true, hitsOwner: true},
	{name: "standby", hasStandby: true, hitsOthers: true},
	{name: "all", hasStandby: true, hitsOwner: true, hitsOthers: true},
}

// swallowing is one cell of the crossing.
type swallowing struct {
	reach         reach
	load          bool
	phase, length time.Duration
}

func (s swallowing) play(w *world) {
	r := w.first(release{})
	if s.reach.hasStandby {
		r = w.deploy("new", release{})
		w.awaitReady(r, renewEvery)
	}
	owner := w.current(r)
	time.Sleep(renewEvery/2 + s.phase)
	stop := func() {}
	if s.load {
		stop = w.load()
		time.Sleep(time.Second)
	}
	for _, in := range w.alive() {
		if in == owner && s.reach.hitsOwner || in != owner && s.reach.hitsOthers {
			in.cutOff(s.length, buckettest.Hangs)
		}
	}
	// Only a standby that reaches the store can take an owner for dead.
	mayChange := s.reach.hasStandby && !s.reach.hitsOthers && s.length >= shortOutage
	if mayChange {
		w.jobs.noteCrash(s.length + resumeTime)
	}
	time.Sleep(s.length)
	time.AfterFunc(renewEvery, stop)
	w.judgeMinuteAfterOutage(owner, mayChange)
	w.judge(time.Minute)
}

// TestOutages has subtests such as readme/all/load=true/phase=3s/length=4.9s. Without the tag long it runs a sample, in which each length
// occurs, and those of 4.9 and 7.9 seconds at each phase.
func TestOutages(t *testing.T) {
	isWhole := testenv.Size(0, 1) == 1
	const phases = 5
	for n := 1; time.Duration(n)*time.Second <= twoLeases; n++ {
		for r, reach := range reaches {
			for p := range phases {
				for l, load := range []bool{false, true} {
					isShort := (n == 5 || n == 8) && r%2 == 1 && l == p%2
					if !isWhole && !isShort && (r != n%len(reaches) || p != n%phases || l != n/4%2) {
						continue
					}
					program := programs[0]
					if (n+r+p)%4 == 0 { // The others take longer, and differ only above the lease.
						program = programs[1+(n+p+l)/4%2]
					}
					s := swallowing{reach, load, time.Duration(p) * 2100 * time.Millisecond, time.Duration(n)*time.Second - 100*time.Millisecond}
					t.Run(fmt.Sprintf("%s/%s/load=%t/phase=%v/length=%v", program.name, reach.name, load, s.phase, s.length), func(t *testing.T) {
						testenv.SkipUnlessSampled(t, 6)
						simulate(t, program, s.play)
					})
				}
			}
		}
	}
}

// The outage hits both instances at each step of a deploy, which then needs no restart, and only the time that it had left.
func TestAShortOutageDuringADeploy(t *testing.T) {
	const deployTime = 6 * time.Second
	step := time.Duration(testenv.Size(490, 50)) * time.Millisecond
	for at := step; at < deployTime; at += step {
		t.Run(fmt.Sprint("at=", at), func(t *testing.T) {
			simulate(t, readme, func(w *world) {
				w.first(release{})
				stop := w.load()
				time.Sleep(2 * time.Second)
				r := w.deploy("new", release{})
				time.Sleep(at)
				length := shortOutage - 100*time.Millisecond
				for _, in := range w.alive() {
					in.cutOff(length, buckettest.Hangs)
				}
				time.Sleep(length)
				w.awaitReady(r, resumeTime+deployTime-at)
				stop()
				w.judge(time.Minute)
				if n := len(w.started()); n != 2 {
					w.line.violate("", "%d instances have started", n)
				}
			})
		})
	}
}
