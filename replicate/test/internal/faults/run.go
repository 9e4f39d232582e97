//go:build linux

package faults

import (
	"cmp"
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"runtime/pprof"
	"slices"
	"strings"
	"time"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/replicate/test/internal/faults/app"
	"github.com/boursemq/bourse/replicate/test/internal/faults/history"
	"github.com/boursemq/bourse/replicate/test/internal/faults/world"
)

// run directs one run. One goroutine calls its methods.
type run struct {
	spec
	traits
	setUp     setUp
	world     world.World
	observer  *observer
	authority authority
	random    *rand.Rand

	plan   app.Plan
	churns bool // replicas move all the time
	voters int

	members   []*member
	leaving   []*member // they are being removed from the cluster
	numbering numbering
	mode      app.Mode // of all members, apart from Slot and Bursts
	current   episode
	broken    defects

	transients transients

	thaw           func()        // nil unless a volume is frozen or sick, or a resource is short
	firstClockStep time.Time     // zero if there was none
	kindHandled    time.Time     // when the last job of an unknown kind got its handler
	lastRepair     time.Time     // of a route; zero if there was none
	skipped        time.Duration // by downtime and clock steps; see skippable
	outcome        outcome
}

// numbering has the last numbers that were given out.
type numbering struct{ member, process, order, batch int }

func newRun(s spec, w world.World) *run {
	setUp, _ := findSetUp(s.SetUp) // launch was given a known one
	return &run{
		spec: s, traits: setUp.traitsIn(s.Real), setUp: setUp, world: w,
		observer: newObserver(filepath.Join(s.Dir, transcriptFile)), authority: newAuthority(), random: rand.New(rand.NewPCG(s.Seed, 0)),
		broken: defects{}, outcome: outcome{Faults: map[string]int{}, Figures: map[string]float64{}},
	}
}

// perform returns only if the run has passed.
func (r *run) perform() {
	began := time.Now()
	r.sayf("%+v", r.spec)
	if r.Scenario != "" {
		scenarios[r.Scenario](r)
	} else {
		r.drawPlan()
		r.drawOffsite()
		r.begin()
		r.inflictAll()
		r.finish()
	}
	r.outcome.Took = time.Since(began)
	text, err := json.Marshal(r.outcome)
	must(err, os.WriteFile(filepath.Join(r.Dir, outcomeFile), text, 0o600))
}

// begin starts the processes and their workloads.
func (r *run) begin() {
	r.provide()
	r.startLoad()
}

func (r *run) startLoad() {
	plan, err := json.Marshal(r.plan)
	must(err)
	r.sayf("plan: %s", plan)
	r.startShuffled(r.members)
	r.awaitSettled()
	r.succeed(r.members[0], app.Order{Verb: app.Declare})
	r.setMode(func(m *app.Mode) {
		m.Load = true
		m.Churn = r.churns
	})
	r.heal()
	r.outcome.SlowestHeal = 0
}

// inflictAll takes the kinds in shuffled rounds. Each fault has its own random numbers, so that the timing of one cannot change the next.
func (r *run) inflictAll() {
	var kinds []fault
	for _, f := range faults {
		if r.has(f.needs) && (len(r.Kinds) == 0 || slices.Contains(r.Kinds, f.name)) {
			kinds = append(kinds, f)
		}
	}
	if len(kinds) == 0 {
		r.failf("the set-up has none of the faults %q", r.Kinds)
	}
	order := r.random
	for i := range r.Faults {
		if i%len(kinds) == 0 {
			order.Shuffle(len(kinds), func(a, b int) { kinds[a], kinds[b] = kinds[b], kinds[a] })
		}
		r.inflictUntilSpared(i, kinds[i%len(kinds)])
	}
}

// inflictUntilSpared runs the fault with a number from 0 on. On a busy computer a real process can lose its session without a fault, so
// the fault is then repeated. A bug would show each time.
func (r *run) inflictUntilSpared(number int, f fault) {
	r.setMode(func(m *app.Mode) { m.Graphs += graphsPerFault })
	for attempt := 1; ; attempt++ {
		r.random = rand.New(rand.NewPCG(r.Seed, uint64(number+1)))
		r.sayf("fault %d: %s", number+1, f.name)
		complaint := r.inflict(f)
		if complaint == "" {
			break
		}
		r.notef("attempt %d of the fault %q: %s", attempt, f.name, complaint)
		if r.has(virtual) || attempt == 3 {
			r.failf("after the fault %q: %s", f.name, complaint)
		}
	}
	r.outcome.Faults[f.name]++
}

// inflict runs one fault, and waits until all has healed. It returns what has happened to a process that should have been spared, if any.
func (r *run) inflict(f fault) (complaint string) {
	r.current = r.newEpisode(f)
	r.current.absences = r.newAbsences()
	r.burst(r.members...)
	r.wait(r.draw(12 * time.Millisecond))
	f.run(r)
	r.disturb()
	r.heal()
	r.removeCanaries()
	r.checkDataKept()
	r.checkSameBroker()
	if r.has(loops) && !r.current.absences.noted {
		r.outcome.Figures["faults that excuse no failure"]++
	}
	return cmp.Or(r.checkLoops(), r.checkFates(), r.checkTransient())
}

// finish stops the publishers, lets the consumers empty their queues, reads the others, and judges the history.
func (r *run) finish() {
	r.sayf("the faults are over")
	r.setMode(func(m *app.Mode) {
		m.Quiet = true
		m.Churn = false
		m.Graphs = r.plan.Graphs
	})
	r.untilEach(r.members, "its publishers have stopped", settleLimit, func(s *app.Status) bool { return !s.Publishing })
	judge := pick(r, r.members...)
	if r.plan.Graphs > 0 {
		r.outcome.FlowSteps = r.succeed(judge, app.Order{Verb: app.CheckFlows}).Count
	}
	r.awaitDurableJobs()
	r.awaitEmpty(judge)
	r.settleTransient()
	if complaint := r.checkLoops(); complaint != "" { // a message whose ack was lost may have waited in a prefetch buffer until now
		r.failf("at the end: %s", complaint)
	}
	r.succeed(judge, app.Order{Verb: app.ReadKept})
	r.stopAll()
	rules := history.Rules{Queues: r.plan.Rules(), DurableDeliveries: r.has(cluster), FirstClockStep: r.firstClockStep}
	rules.ClockStepped = !r.firstClockStep.IsZero()
	rules.Leases = history.LeaseRules{Trust: trustPeriod, Slack: r.slack()}
	result := history.Check(r.observer.events(), rules)
	if len(result.Wrong) > 0 {
		r.failf("%d things are wrong:\n%s", len(result.Wrong), strings.Join(samples(result.Wrong), "\n"))
	}
	r.outcome.Result = result
	if result.Confirmed == 0 || r.plan.Streams && result.Found == 0 || r.plan.Timed && result.TimedRuns == 0 ||
		r.plan.HasRounds(r.setUp.role, r.members[0].slot) && result.Rounds == 0 {
		r.failf("a part of the checker had nothing to judge: %+v", result)
	}
	if jobs := result.Durable; r.plan.Durable.Submitters > 0 && jobs.Jobs == 0 || jobs.Jobs >= enoughJobs && !jobs.HasAllOutcomes() {
		r.failf("the signals of durable jobs have not raced their timeouts: %+v", jobs)
	}
}

// enoughJobs is the number of durable jobs among which no outcome can be missing by chance.
const enoughJobs = 200

// samples returns the first findings of each invariant, so that a frequent one hides no other. wrong is sorted.
func samples(wrong []string) (some []string) {
	const each = 4
	counts := map[string]int{}
	for _, finding := range wrong {
		invariant, _, _ := strings.Cut(finding, " ")
		counts[invariant]++
		if counts[invariant] <= each {
			some = append(some, finding)
		}
	}
	return some
}

// awaitDurableJobs waits until those have ended. The check of the history names any that have not.
func (r *run) awaitDurableJobs() {
	r.withinAfterSuspects(r.limit(settleLimit), func() bool {
		if history.Unfinished(r.observer.events()) == 0 {
			return true
		}
		r.wait(2 * time.Second) // each look reads the whole history
		return false
	})
}

// awaitEmpty waits until the queues with consumers are empty. The dead-letter queue is the last, since the others feed it.
func (r *run) awaitEmpty(judge *member) {
	var queues []string
	if r.plan.Holds() {
		queues = append(queues, bourse.DelayQueueName(app.HoldingExchange))
	}
	for _, q := range r.survey(judge).Queues {
		if r.plan.Consumed(q.Name) && q.Name != app.DeadLetters || q.Name == app.TimedQueue || app.IsSlowLoop(q.Name) {
			queues = append(queues, q.Name)
		}
	}
	for _, queue := range append(queues, app.DeadLetters, bourse.ParkingQueue) {
		r.awaitCount(judge, queue, 0)
	}
}

// stopAll stops the clients first, so that they find their servers.
func (r *run) stopAll() {
	for _, m := range r.members {
		if m.args.Role == app.Client {
			r.stop(m)
		}
	}
	r.stop(r.running()...)
}

// directorMark sets the director's lines in a transcript apart.
const directorMark = " >>> "

func (r *run) sayf(format string, args ...any) {
	r.observer.write(time.Now().Format("02 15:04:05.000") + directorMark + fmt.Sprintf(format, args...))
}

// notef adds a line to the outcome.
func (r *run) notef(format string, args ...any) {
	r.sayf(format, args...)
	r.outcome.Notes = append(r.outcome.Notes, fmt.Sprintf(format, args...))
}

// failf ends the run. A hang is seldom easy to repeat, so the transcript gets the state and the stacks of all processes.
func (r *run) failf(format string, args ...any) {
	fmt.Printf(format+"\n", args...)
	if r.thaw != nil { // or its process could not end
		r.thaw()
	}
	r.observer.write("FAILURE: " + fmt.Sprintf(format, args...))
	for _, m := range r.running() {
		for _, verb := range []app.Verb{app.Report, app.Survey} {
			select {
			case reply := <-r.send(m, app.Order{Verb: verb}):
				text, _ := json.Marshal(reply) // it has come as JSON
				r.observer.write(fmt.Sprintf("%v: %s", m, text))
			case <-time.After(3 * time.Second):
			}
		}
	}
	for _, m := range r.running() {
		if p, ok := m.process.Process.(*world.RealProcess); ok {
			p.Quit()
		}
	}
	_ = pprof.Lookup("goroutine").WriteTo(r.observer.transcript, 2) // the run has failed anyway
	os.Exit(1)
}
