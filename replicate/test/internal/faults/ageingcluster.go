//go:build linux

package faults

// A cluster of real processes ages under a steady load and under faults. A restart would hide a leak, so only the first node is ever ended.

import (
	"fmt"
	"path/filepath"
	"slices"
	"time"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/test/levels"
	"github.com/boursemq/bourse/replicate/test/internal/faults/app"
	"github.com/boursemq/bourse/replicate/test/internal/faults/world"
)

const (
	// ageingInterval is the time between the beginnings of two faults, unless the first takes longer to heal.
	ageingInterval = 75 * time.Second
	// ageingWindow is how long the queues remember IDs, statuses and the messages that nobody consumes.
	ageingWindow = 3 * time.Minute
)

// ageingFaults returns the faults in their order. Each round of four has broken links, another fault of the network, a sick process, and
// the end of the first node. So all quarters of a run are alike.
func (r *run) ageingFaults() (all []fault) {
	first := r.members[0]
	network := []string{"cut", "lost connections", "large packets", "partition", "silent connection", "one way", "unplug", "cut a client"}
	sick := []string{"pause", "slow disk", "clock", "pause a client", "compact"}
	ends := []fault{
		{name: "kill", run: func(r *run) { r.bounce(r.kill, first) }},
		{name: "stop", run: func(r *run) { r.bounce(r.stop, first) }},
		{name: "power cut", run: func(r *run) { r.cutPower(first) }},
	}
	for round := range int(r.Duration/ageingInterval)/4 + 1 {
		all = append(all,
			faultNamed("broken links"), faultNamed(network[round%len(network)]), faultNamed(sick[round%len(sick)]), ends[round%len(ends)])
	}
	return all
}

// ageCluster runs three nodes and a client for Duration. They begin on the program Previous.
func (r *run) ageCluster() {
	end := time.Now().Add(r.Duration)
	r.Faults = int(r.Duration/ageingInterval) + 1 // for the number of flows
	r.beginOnPrevious()
	faults := r.ageingFaults()
	r.Duration = 0 // or each fault would last that long
	lasting, since := slices.Clone(r.members[1:]), time.Now()
	all := levels.Samples{}
	for i := 0; time.Now().Before(end); i++ {
		next := time.Now().Add(ageingInterval)
		faults[i].alone = true
		r.inflictNumber(i, faults[i])
		if i%4 == 3 {
			r.sampleOpen(all, r.members[0])
		}
		r.wait(time.Until(next))
		for _, m := range lasting {
			r.sampleProcess(all, m, i)
		}
	}
	for _, m := range lasting {
		if m.started.After(since) {
			r.missf("%v was restarted, so its samples prove nothing", m)
		}
	}
	r.sayf("samples: %v", all)
	r.finish()
	r.judgeLevels(all)
}

// beginOnPrevious starts the load on the program Previous, and upgrades the members in turn. It then restarts them with the workloads that
// the two programs need not agree on.
func (r *run) beginOnPrevious() {
	w, _ := r.world.(*world.Namespaces)
	w.Program = r.Previous
	r.rules.TracedFrom = time.Now().Add(r.Duration)
	r.drawSteadyPlan()
	r.plan.LetterBursts = false // A new leader knows the order of deaths only once all nodes are upgraded.
	r.begin()
	r.setMode(func(m *app.Mode) { m.Graphs += graphsPerFault })
	r.wait(min(r.Duration/10, time.Minute))
	w.Program = ""
	for _, m := range r.members {
		r.untilEach(r.brokers(), "it is safe to stop", settleLimit, func(s *app.Status) bool { return s.Ready && s.SafeToStop })
		r.stop(m)
		r.startUntilReady(m)
	}
	r.heal() // This comes only now, since a cluster of two releases lists a problem.

	r.stopAll()
	r.mode.Load = false
	r.rules.TracedFrom = time.Now()
	r.plan.Durable.Submitters = 1
	r.plan.LetterBursts = true
	r.Loops = true
	r.planLoops()
	r.Transient = true
	r.Fast = allNodes
	r.drawTransient()
	r.startLoad()
}

// drawSteadyPlan leaves out what is meant to grow.
func (r *run) drawSteadyPlan() {
	r.drawPlan()
	r.plan.Pace = time.Second
	// At this load the busiest groups would need an hour to fill the 64 MiB that they keep for followers, and the others several.
	r.plan.KeptLogBytes = 2 << 20
	r.plan.NoAMQPBacklog = true
	r.plan.ArchiveTTL = 2 * ageingWindow // The archive is read after each fault.
	r.plan.Streams = false
	r.plan.Durable.Submitters = 0
	r.plan.Durable.Queue.History = bourse.History{Window: time.Minute}
	r.plan.Durable.Queue.Status.Window = ageingWindow
	for i := range r.plan.Queues {
		q := &r.plan.Queues[i]
		q.Dedup.Window = min(q.Dedup.Window, ageingWindow)
		q.DeadLetter.DiscardUnroutable = false
	}
}

// sampleProcess also leaves a heap profile beside the transcript, in which a leak can be found.
func (r *run) sampleProcess(all levels.Samples, m *member, number int) {
	profile := filepath.Join(r.Dir, fmt.Sprintf("heap-m%d-%03d.pprof", m.args.Member, number))
	own := r.succeed(m, app.Order{Verb: app.CountOwn, File: profile}).Resources
	r.sayf("%v holds %+v", m, own)
	all.AddResources(m.String(), own, levels.Resources{HeapBytes: 4 << 20, Goroutines: 10, Files: 4})
	if m.volume != nil {
		all.Add(r.fileGauge(m.String()+": KiB on disk"), levels.DirectoryKiB(m.volume.Dir()))
	}
}

// sampleOpen restarts a node, and notes how much it has read until it was ready.
func (r *run) sampleOpen(all levels.Samples, m *member) {
	r.inflict(fault{name: "restart", alone: true, run: func(r *run) {
		r.stop(m)
		r.startUntilReady(m)
		all.Add(openTime, float64(time.Since(m.started).Milliseconds()))
		all.Add(r.fileGauge("KiB read to open"), readKiB(m.realProcess().PID()))
	}})
}
