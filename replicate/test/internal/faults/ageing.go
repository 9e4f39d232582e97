//go:build linux

package faults

// Under a steady load, nothing may grow with the age of a broker.

import (
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"syscall"
	"time"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/replicate/test/internal/faults/app"
	"github.com/boursemq/bourse/replicate/test/internal/faults/history"
	"github.com/boursemq/bourse/replicate/test/internal/faults/world"
)

// gauge is a quantity that must level off.
type gauge struct {
	name  string
	slack float64 // by how much it may grow beyond a tenth, since it moves in steps; negative: it is only noted
}

// The time to open depends on the computer, so the bytes that an open reads are judged in its place.
var openTime = gauge{"ms to open", -1}

// levels has the samples of each gauge, at equal intervals.
type levels map[gauge][]float64

func (l levels) add(g gauge, value float64) { l[g] = append(l[g], value) }

// judge compares the peak of the last quarter with that of the second. The first quarter fills windows and caches.
func (l levels) judge(r *run) {
	var notes, growing []string
	for g, samples := range l {
		var peaks [4]float64
		for i, value := range samples {
			quarter := 4 * i / len(samples)
			peaks[quarter] = max(peaks[quarter], value)
		}
		notes = append(notes, fmt.Sprintf("%s, peak of each quarter: %.0f", g.name, peaks))
		if g.slack >= 0 && peaks[3] > 1.1*peaks[1]+g.slack {
			growing = append(growing, g.name)
		}
	}
	for _, note := range slices.Sorted(slices.Values(notes)) {
		r.notef("%s", note)
	}
	if len(growing) > 0 {
		r.failf("I44 these do not level off: %q", growing)
	}
}

func directoryKiB(dir string) (size float64) {
	_ = filepath.Walk(dir, func(_ string, info fs.FileInfo, err error) error { // files may vanish meanwhile
		if err == nil && !info.IsDir() {
			size += float64(info.Size()) / 1024
		}
		return nil
	})
	return size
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
	m, began, all := r.members[0], time.Now(), levels{}
	jobs := serviceJobs{open: map[string]bool{}}
	segmentKiB := float64(r.world.SegmentBytes() / 1024)
	for i := range r.Size {
		cpu, read := ownCPU(), readKiB(os.Getpid())
		r.startUntilReady(m)
		all.add(openTime, float64((ownCPU() - cpu).Milliseconds()))
		all.add(gauge{"KiB read to open", 2 * segmentKiB}, readKiB(os.Getpid())-read)
		<-time.After(day) // wait would poll a million times
		r.supervise()
		all.add(gauge{"KiB on disk", 2 * segmentKiB}, directoryKiB(m.volume.Dir()))
		jobs.add(r.observer.takeEvents())
		own := r.succeed(m, app.Order{Verb: app.CountOwn}).Resources
		all.add(gauge{"KiB of heap", 256}, float64(own.HeapBytes)/1024)
		all.add(gauge{"goroutines", 2}, float64(own.Goroutines))
		all.add(gauge{"open files", 2}, float64(own.Files))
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
	r.outcome.Confirmed = jobs.confirmed
	if len(jobs.open) > 0 {
		r.failf("I1 these were confirmed, and have not ended: %v", jobs.open)
	}
	if age := time.Since(began); jobs.runs != int(age/time.Hour) || jobs.confirmed < jobs.runs {
		r.failf("in %v the hourly schedule has run %d times, and %d jobs were confirmed", age, jobs.runs, jobs.confirmed)
	}
	all.judge(r)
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

// ageCluster runs three real nodes for Duration. They begin on the program Previous, and are upgraded after a tenth of that time. Two of
// them then stay up, and the third is restarted for each sample.
func (r *run) ageCluster() {
	const samples = 24
	w, _ := r.world.(*world.Namespaces)
	w.Program = r.Previous
	end := time.Now().Add(r.Duration)
	r.Faults = samples + 1 // for the number of flows
	r.drawSteadyPlan()
	r.begin()
	r.setMode(func(m *app.Mode) { m.Graphs += graphsPerFault })
	r.wait(r.Duration / 10)
	w.Program = ""
	r.redeploy()
	// Durable jobs come with a second deploy, since the two programs need not agree on the steps of a job.
	r.plan.Durable.Submitters = 1
	r.redeploy()
	all := levels{}
	for left := samples; left > 0; left-- {
		r.setMode(func(m *app.Mode) { m.Graphs += graphsPerFault })
		r.wait(time.Until(end) / time.Duration(left)) // Restarts and healing count towards Duration.
		r.sampleNodes(all)
	}
	r.sayf("samples: %v", all)
	r.finish()
	all.judge(r)
}

// drawSteadyPlan leaves out what is meant to grow, and what the previous release cannot declare.
func (r *run) drawSteadyPlan() {
	const window = 3 * time.Minute
	r.drawPlan()
	r.plan.Pace = time.Second
	// At this load the busiest groups would need an hour to fill the 64 MiB that they keep for followers, and the others several.
	r.plan.KeptLogBytes = 2 << 20
	r.plan.NoAMQPBacklog = true
	r.plan.Streams = false
	r.plan.Durable.Submitters = 0
	r.plan.Durable.Queue.History = bourse.History{}
	r.plan.Durable.Queue.Status.Window = window
	for i := range r.plan.Queues {
		q := &r.plan.Queues[i]
		q.Dedup.Window = min(q.Dedup.Window, window)
		q.DeadLetter.DiscardUnroutable = false
		// A delayed exchange forwards one message for each commit. On a busy computer it cannot keep up with the load of several queues.
		q.Held = q.Held && i == 1
	}
}

// redeploy restarts all members in turn. Only then must all heal, since a cluster of two releases lists a problem.
func (r *run) redeploy() {
	for _, m := range r.members {
		r.untilEach(r.brokers(), "it is safe to stop", settleLimit, func(s *app.Status) bool { return s.Ready && s.SafeToStop })
		r.stop(m)
		r.startUntilReady(m)
	}
	r.heal()
}

// restart returns how long the member took to be ready, and how much it has read until then.
func (r *run) restart(m *member) (took time.Duration, kiB float64) {
	r.stop(m)
	r.startUntilReady(m)
	took = time.Since(m.started)
	kiB = readKiB(m.realProcess().PID())
	r.heal()
	return took, kiB
}

func (r *run) sampleNodes(all levels) {
	nodes, segmentKiB := r.brokers(), float64(r.world.SegmentBytes()/1024)
	for _, m := range nodes[1:] {
		own := r.succeed(m, app.Order{Verb: app.CountOwn}).Resources
		all.add(gauge{"KiB of heap", 4096}, float64(own.HeapBytes)/1024)
		all.add(gauge{"goroutines", 10}, float64(own.Goroutines))
		all.add(gauge{"open files", 4}, float64(own.Files))
		all.add(gauge{"KiB on disk", 2 * segmentKiB}, directoryKiB(m.volume.Dir()))
	}
	took, read := r.restart(nodes[0])
	all.add(openTime, float64(took.Milliseconds()))
	all.add(gauge{"KiB read to open", 2 * segmentKiB}, read)
}
