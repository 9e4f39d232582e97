//go:build linux

package faults

// Under a steady load, nothing may grow with the age of a broker.

import (
	"fmt"
	"os"
	"syscall"
	"time"

	"github.com/boursemq/bourse/internal/test/levels"
	"github.com/boursemq/bourse/replicate/test/internal/faults/app"
	"github.com/boursemq/bourse/replicate/test/internal/faults/history"
)

// The time to open depends on the computer, so the bytes that an open reads are judged in its place.
var openTime = levels.Gauge{Name: "ms to open", Slack: -1}

// fileGauge returns a gauge that moves by whole log segments.
func (r *run) fileGauge(name string) levels.Gauge {
	return levels.Gauge{Name: name, Slack: 2 * float64(r.world.SegmentBytes()/1024)}
}

func (r *run) judgeLevels(all levels.Samples) {
	report, err := all.Judge()
	for _, line := range report {
		r.notef("%s", line)
	}
	if err != nil {
		r.failf("I44 %v", err)
	}
}

func readKiB(pid int) float64 { return numberIn(fmt.Sprintf("/proc/%d/io", pid), "rchar:", 0) / 1024 }

func ownCPU() time.Duration {
	var usage syscall.Rusage
	must(syscall.Getrusage(syscall.RUSAGE_SELF, &usage))
	return time.Duration(usage.Utime.Nano() + usage.Stime.Nano())
}

func (r *run) startUntilReady(m *member) {
	r.start(m)
	r.untilEach([]*member{m}, "it is ready", serveLimit, func(s *app.Status) bool { return s.Ready })
}

// ageService runs the tutorial's service for Size days. It is deployed each day, once a week by a kill.
func (r *run) ageService() {
	const day = 24 * time.Hour
	r.plan = app.Plan{Service: true, Slots: 1, Pace: 10 * time.Minute}
	r.mode.Load = true
	r.provide()
	m, began, all := r.members[0], time.Now(), levels.Samples{}
	jobs := serviceJobs{open: map[string]bool{}}
	for i := range r.Size {
		cpu, read := ownCPU(), readKiB(os.Getpid())
		r.startUntilReady(m)
		all.Add(openTime, float64((ownCPU() - cpu).Milliseconds()))
		all.Add(r.fileGauge("KiB read to open"), readKiB(os.Getpid())-read)
		<-time.After(day) // wait would poll a million times
		r.supervise()
		all.Add(r.fileGauge("KiB on disk"), levels.DirectoryKiB(m.volume.Dir()))
		jobs.add(r.observer.takeEvents())
		own := r.succeed(m, app.Order{Verb: app.CountOwn}).Resources
		all.AddResources("service", own, levels.Resources{HeapBytes: 256 << 10, Goroutines: 2, Files: 2})
		if i%7 == 6 {
			r.kill(m)
		} else {
			r.stop(m)
		}
	}
	r.mode.Quiet = true
	r.start(m)
	<-time.After(10 * day) // for the last retries
	r.supervise()
	r.stop(m)
	jobs.add(r.observer.takeEvents())
	r.notef("%d jobs were confirmed", jobs.confirmed)
	if len(jobs.open) > 0 {
		r.failf("I1 these were confirmed, and have not ended: %v", jobs.open)
	}
	if age := time.Since(began); jobs.runs != int(age/time.Hour) || jobs.confirmed < jobs.runs {
		r.failf("in %v the hourly schedule has run %d times, and %d jobs were confirmed", age, jobs.runs, jobs.confirmed)
	}
	r.judgeLevels(all)
}

// serviceJobs accounts for the jobs of the service. It forgets those that have ended, since it shares the heap with the broker.
type serviceJobs struct {
	open            map[string]bool
	confirmed, runs int
	lastRun         string // a kill may repeat it
}

func (j *serviceJobs) add(events []history.Event) {
	for _, e := range events {
		if e.Kind == history.Submitted {
			j.open[e.Name] = true
			j.confirmed++
		}
		if e.Kind == history.ScheduleRan && e.Name != j.lastRun {
			j.lastRun = e.Name
			j.runs++
		}
	}
	for _, e := range events { // A job may finish before its publisher reports the confirm.
		if e.Kind == history.Finishes {
			delete(j.open, e.Name)
		}
	}
}
