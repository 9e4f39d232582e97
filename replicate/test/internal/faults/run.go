//go:build linux

package faults

import (
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"runtime/pprof"
	"slices"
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

	thaw        func() // nil unless a volume is frozen or sick, or a resource is short
	rules       history.Rules
	kindHandled time.Time     // when the last job of an unknown kind got its handler
	lastRepair  time.Time     // of a route; zero if there was none
	skipped     time.Duration // by downtime and clock steps; see skippable
	outcome     outcome
}

// numbering has the last numbers that were given out.
type numbering struct{ member, process, order, batch int }

func newRun(s spec, w world.World) *run {
	setUp, _ := findSetUp(s.SetUp) // launch was given a known one
	return &run{
		spec: s, traits: setUp.traitsIn(s.Real), setUp: setUp, world: w,
		observer: newObserver(s.Dir), authority: newAuthority(), random: rand.New(rand.NewPCG(s.Seed, 0)),
		broken: defects{}, outcome: outcome{Faults: map[string]int{}, Figures: map[string]float64{}},
	}
}

// perform returns only if the run has come to its end. launch then judges its history.
func (r *run) perform() {
	began := time.Now()
	r.sayf("%+v", r.spec)
	r.rules = history.Rules{OnlyReports: true, RealTime: r.Real, Slack: r.slack()}
	r.save(history.RulesFile, r.rules)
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
	r.save(outcomeFile, r.outcome)
}

func (r *run) save(file string, value any) {
	text, err := json.Marshal(value)
	must(err, os.WriteFile(filepath.Join(r.Dir, file), text, 0o600))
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
	r.saveRules()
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

func (r *run) saveRules() {
	r.rules.OnlyReports = r.mode.OtherData
	r.rules.Queues = r.plan.Rules()
	r.rules.Expected = nil
	for kind, expected := range map[history.Kind]bool{
		history.Confirmed: true, history.Delivers: true, history.Found: r.plan.Streams, history.Starts: r.plan.Timed,
		history.Drained: r.plan.HasRounds(r.setUp.role, r.members[0].slot), history.Finishes: r.plan.Durable.Submitters > 0,
	} {
		if expected {
			r.rules.Expected = append(r.rules.Expected, kind)
		}
	}
	r.save(history.RulesFile, r.rules)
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
		r.inflictNumber(i, kinds[i%len(kinds)])
	}
}

// inflictNumber runs the fault with a number from 0 on.
func (r *run) inflictNumber(number int, f fault) {
	r.setMode(func(m *app.Mode) { m.Graphs += graphsPerFault })
	r.random = rand.New(rand.NewPCG(r.Seed, uint64(number+1)))
	r.sayf("fault %d: %s", number+1, f.name)
	r.inflict(f)
	r.outcome.Faults[f.name]++
}

// inflict runs one fault, and waits until all has healed.
func (r *run) inflict(f fault) {
	r.current = r.newEpisode(f)
	if f.squeezes {
		r.setMode(func(m *app.Mode) { m.Squeezes++ })
		defer r.setMode(func(m *app.Mode) { m.Squeezes++ })
	}
	r.burst(r.members...)
	r.wait(r.draw(12 * time.Millisecond))
	f.run(r)
	r.disturb()
	r.heal()
	r.removeCanaries()
	r.checkDataKept()
	r.checkSameBroker()
	r.checkReactions()
}

// finish stops the publishers, lets the consumers empty their queues, and reads the others.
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
	r.succeed(judge, app.Order{Verb: app.ReadKept})
	r.stopAll()
	r.observer.note(nil, history.Event{Kind: history.Emptied})
}

// awaitDurableJobs waits until those have ended. The check of the history names any that have not.
func (r *run) awaitDurableJobs() {
	r.withinBehindSuspects(r.limit(settleLimit), new(app.DurableQueue), func() bool {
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
		if r.plan.Consumed(q.Name) && q.Name != app.DeadLetters || q.Name == app.TimedQueue || q.Name == app.SlowLoop {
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

// report adds a finding to the history.
func (r *run) report(kind history.Kind, format string, args ...any) {
	r.observer.note(nil, history.Event{Kind: kind, Text: fmt.Sprintf(format, args...)})
}

// latef reports that a service has come late, which fails a run only in virtual time.
func (r *run) latef(format string, args ...any) { r.report(history.Late, format, args...) }

// failf ends the run, because something has happened that never may.
func (r *run) failf(format string, args ...any) {
	r.report(history.Wrong, format, args...)
	r.abort()
}

// hangf ends the run, because a wait has reached its limit.
func (r *run) hangf(format string, args ...any) {
	r.report(history.Hangs, format, args...)
	r.abort()
}

// missf ends the run as inconclusive.
func (r *run) missf(format string, args ...any) {
	r.report(history.Missed, format, args...)
	r.abort()
}

// abort ends the run. A hang is seldom easy to repeat, so the transcript gets the state and the stacks of all processes.
func (r *run) abort() {
	if r.thaw != nil { // or its process could not end
		r.thaw()
	}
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
			r.ended(m)
		}
	}
	_ = pprof.Lookup("goroutine").WriteTo(r.observer.transcript, 2) // the run has failed anyway
	os.Exit(abortStatus)
}
