package flowtest

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/flow"
)

// Queues are the queues of the steps. Their retries have no limit, so that a crash dead-letters nothing.
//
// A flow that stops may cancel a released step before any handler has seen it. Such flows use only the first stoppingQueues, so the
// oracle knows the exact number of arrivals in the others.
var Queues = []bourse.Queue{
	{Name: "mixed", MaxRetries: bourse.NoLimit},
	{Name: "mixed-sharded", MaxRetries: bourse.NoLimit, Shards: 2},
	{Name: "plain", MaxRetries: bourse.NoLimit},
	{Name: "tracked", MaxRetries: bourse.NoLimit, Priorities: 2, Status: bourse.StatusMemory{Window: time.Hour}},
	{Name: "sharded", MaxRetries: bourse.NoLimit, Shards: 3},
}

const stoppingQueues = 2

// step describes a step of a graph. The last five fields say what its handler does, in that order.
type step struct {
	name, queue string
	after       []*step
	parent      *step
	delay       time.Duration
	padding     int

	failsOnce bool
	adds      []*step
	cancels   bool
	lingers   bool
	deaths    int // it is rejected until it has been dead-lettered this many times
}

type graph struct {
	number    int
	id        string
	policy    flow.Policy
	batch     bool
	stops     bool    // for good: by Cancel, by a dead step under CancelRest, or by its remedy
	submitted []*step // without the callbacks
	steps     []*step // also those that are added, without the callbacks
	callbacks []*step
	byName    map[string]*step

	remedy  remedy
	victim  *step // nil without a remedy
	timeout time.Duration
}

const idPrefix = "graph"

// drawGraph generates a random graph. Its shape and policy follow from number, so that even a short run has them all.
func drawGraph(seed uint64, number int) *graph {
	rng := rand.New(rand.NewPCG(seed, uint64(number)))
	g := &graph{number: number, id: idPrefix + strconv.Itoa(number), policy: flow.Policy(number % 3), byName: map[string]*step{}}
	adding := 10 // one step in this many adds further steps
	switch {
	case number%40 == 18: // more than one commit
		g.submitted = g.drawSteps(rng, nil, 256+rng.IntN(100), anyEarlier)
		adding = 100
	case number%40 == 29:
		g.batch = true
		adding = 100
		g.submitted = g.drawSteps(rng, nil, 256+rng.IntN(100), none)
	case number%5 == 0:
		g.submitted = g.drawSteps(rng, nil, 1+rng.IntN(12), chain)
	case number%5 == 1:
		g.submitted = g.drawSteps(rng, nil, 4+rng.IntN(12), diamond)
	case number%5 == 2:
		g.submitted = g.drawSteps(rng, nil, 2+rng.IntN(4), anyEarlier)
		adding = 2
	case number%5 == 3:
		g.submitted = g.drawSteps(rng, nil, 2+rng.IntN(30), anyEarlier)
	default:
		g.batch = true
		g.submitted = g.drawSteps(rng, nil, rng.IntN(30), none)
	}
	for i := 0; i < len(g.steps); i++ { // the loop reaches the added steps too
		if s := g.steps[i]; rng.IntN(adding) == 0 && strings.Count(s.name, ".") < 3 {
			s.adds = g.drawSteps(rng, s, 1+rng.IntN(4), []shape{none, chain, anyEarlier}[rng.IntN(3)])
		}
	}
	g.drawFates(rng)
	if !g.batch { // Start sorts them
		rng.Shuffle(len(g.submitted), func(i, j int) { g.submitted[i], g.submitted[j] = g.submitted[j], g.submitted[i] })
	}
	return g
}

// shape returns what the next of n steps waits for.
type shape func(rng *rand.Rand, earlier []*step, n int) []*step

func none(*rand.Rand, []*step, int) []*step { return nil }

func chain(_ *rand.Rand, earlier []*step, _ int) []*step { return earlier[max(0, len(earlier)-1):] }

func diamond(_ *rand.Rand, earlier []*step, n int) []*step {
	if len(earlier) == n-1 {
		return earlier[1:]
	}
	return earlier[:min(1, len(earlier))]
}

// anyEarlier may name a step twice.
func anyEarlier(rng *rand.Rand, earlier []*step, _ int) (after []*step) {
	for range min(len(earlier), rng.IntN(5)) {
		after = append(after, earlier[rng.IntN(len(earlier))])
	}
	return after
}

func (g *graph) drawSteps(rng *rand.Rand, parent *step, n int, waitsFor shape) (steps []*step) {
	prefix := "s"
	if parent != nil {
		prefix = parent.name + "."
	} else if g.batch {
		prefix = ""
	}
	for i := range n {
		steps = append(steps, &step{name: fmt.Sprint(prefix, i+1), parent: parent, after: slices.Clone(waitsFor(rng, steps, n))})
	}
	g.steps = append(g.steps, steps...)
	return steps
}

func (g *graph) drawFates(rng *rand.Rand) {
	switch fate := rng.IntN(8); {
	case len(g.steps) == 0:
	case fate == 0:
		g.steps[rng.IntN(len(g.steps))].cancels = true
		g.stops = true
		if g.policy != flow.CancelRest { // otherwise the outcome would depend on which comes first
			g.steps[rng.IntN(len(g.steps))].deaths = 1
		}
	case fate < 4:
		for range 1 + rng.IntN(3) {
			g.steps[rng.IntN(len(g.steps))].deaths = 1 + rng.IntN(2)
		}
		g.stops = g.policy == flow.CancelRest
	case fate < 7:
		g.drawRemedy(rng)
	}
	for _, name := range []string{flow.OnSuccess, flow.OnEnd} {
		if rng.IntN(4) == 0 {
			continue
		}
		s := &step{name: name}
		if !g.cancelsReleased() && rng.IntN(10) == 0 {
			s.deaths = 1
		}
		g.callbacks = append(g.callbacks, s)
	}
	// OnFailure would stop the replays of a flow that continues, and a flow that has released it cannot be resumed.
	if _, succeeds := g.outcome(); (g.number%2 == 0 || g.stops && g.victim != nil) && (succeeds || g.stops) && !g.resumes() {
		g.callbacks = append(g.callbacks, &step{name: flow.OnFailure})
	}
	queues := Queues
	if g.cancelsReleased() {
		queues = Queues[:stoppingQueues]
		g.steps[rng.IntN(len(g.steps))].lingers = true
	}
	for _, s := range g.all() {
		g.byName[s.name] = s
		s.queue = queues[rng.IntN(len(queues))].Name
		s.lingers = s.lingers || s.cancels
		s.failsOnce = rng.IntN(20) == 0
		s.padding = rng.IntN(100)
		switch rng.IntN(50) {
		case 0:
			s.delay = 5 * time.Millisecond
		case 1:
			s.padding = rng.IntN(20_000)
		}
	}
}

func (g *graph) all() []*step { return slices.Concat(g.steps, g.callbacks) }

func (s *step) isCallback() bool {
	return s.name == flow.OnSuccess || s.name == flow.OnFailure || s.name == flow.OnEnd
}

// compensates reports whether g runs OnFailure. A step that succeeds after its cancellation then counts as done.
func (g *graph) compensates() bool { return g.stops && g.byName[flow.OnFailure] != nil }

// awaited returns the steps whose results s reads: those in its After with all that they add, or all steps for a callback.
func (g *graph) awaited(s *step) []*step {
	if s.isCallback() {
		return g.steps
	}
	all := slices.Clone(s.after)
	for i := 0; i < len(all); i++ {
		all = append(all, all[i].adds...)
	}
	return all
}

func kindIn(queue string) bourse.Kind[string] { return bourse.Kind[string]{Name: "step", Queue: queue} }

// args returns the arguments of a step. They differ from step to step, so that a handler notices if it gets the body of another.
func (g *graph) args(s *step) string { return g.id + "/" + s.name + strings.Repeat("-", s.padding) }

func (g *graph) job(s *step) flow.Job {
	job := flow.NewJob(kindIn(s.queue).With(bourse.Message{Delay: s.delay, Priority: uint8(s.padding % 2)}), g.args(s))
	if s == g.victim {
		return job.OnDead(g.policyOf(s))
	}
	return job
}

func (g *graph) flowSteps(steps []*step) (all []flow.Step) {
	for _, s := range steps {
		next := flow.Step{Name: s.name, Job: g.job(s)}
		for _, before := range s.after {
			next.After = append(next.After, before.name)
		}
		all = append(all, next)
	}
	return all
}

// settings returns the flow without its steps.
func (g *graph) settings() flow.Flow {
	f := flow.Flow{ID: g.id, OnDead: g.policy, Timeout: g.timeout}
	if s := g.byName[flow.OnSuccess]; s != nil {
		f.OnSuccess = g.job(s)
	}
	if s := g.byName[flow.OnFailure]; s != nil {
		f.OnFailure = g.job(s)
	}
	if s := g.byName[flow.OnEnd]; s != nil {
		f.OnEnd = g.job(s)
	}
	return f
}
