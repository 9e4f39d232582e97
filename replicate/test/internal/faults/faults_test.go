//go:build linux

package faults

import (
	"cmp"
	"errors"
	"flag"
	"fmt"
	"maps"
	"math/rand/v2"
	"os"
	"runtime"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse/internal/test/testenv"
	"github.com/boursemq/bourse/replicate/test/internal/faults/world"
)

// Goal: whatever happens to processes, networks and disks, and whatever an operator does, nothing that was confirmed is lost, no process
// crashes, and all heals without a manual step. Method: see the package comment.

var (
	runs       = flag.Int("runs", 0, "runs of TestFreshSeeds; 0: skip it")
	firstSeed  = flag.Uint64("seed", 0, "seed of the first run of the tests with fresh seeds; 0: a fresh one")
	onlySetUp  = flag.String("setup", "", "the only set-up of TestFreshSeeds")
	onlyKinds  = flag.String("kinds", "", "the only faults that TestFreshSeeds draws, separated by commas")
	onlyShape  = flag.String("shape", "", "the only shape of the broken links that TestFreshSeeds draws")
	fastNodes  = flag.String("fast", "", "all runs of TestFreshSeeds have transient traffic, and all, some or none of the nodes FastTransient")
	faultsLast = flag.Duration("lasting", 0, "how long the faults of TestFreshSeeds last; 0: that is drawn")
	faultCount = flag.Int("faults", 25, "faults in each run of TestFreshSeeds")
	processes  = flag.Bool("processes", false, "run the tests with real processes, which need root")
)

func TestMain(m *testing.M) {
	world.BecomeProcess()
	becomeRun()
	status := m.Run()
	if all, unclear := launched.Load(), inconclusive.Load(); all > 0 {
		fmt.Printf("%d of %d fault runs were inconclusive\n", unclear, all)
		if 100*unclear > 2*all {
			fmt.Println("FAIL: that is more than 2 %")
			status = 1
		}
	}
	os.Exit(status)
}

// These count the runs of all tests.
var launched, inconclusive atomic.Int64

func thisProgram(t *testing.T) string {
	program, err := os.Executable()
	require.NoError(t, err)
	return program
}

// totals adds up the runs of a test.
type totals struct {
	mu                      sync.Mutex
	runs, faults, confirmed int
	kinds                   map[string]int
	cpu                     time.Duration
}

// brokerLimit limits the real brokers of runs that go side by side. The load follows real time, so brokers that starve never catch up.
type brokerLimit struct {
	taking sync.Mutex // two runs that have each taken a part would wait for each other
	taken  chan struct{}
}

var realBrokers = brokerLimit{taken: make(chan struct{}, 5*runtime.NumCPU())}

func (l *brokerLimit) take(brokers int) (release func()) {
	brokers = min(brokers, cap(l.taken))
	l.taking.Lock()
	defer l.taking.Unlock()
	for range brokers {
		l.taken <- struct{}{}
	}
	return func() {
		for range brokers {
			<-l.taken
		}
	}
}

// perform carries out the runs side by side, each as a subtest. The totals are complete when the cleanups of t run.
func perform(t *testing.T, specs ...spec) *totals {
	sum := &totals{kinds: map[string]int{}}
	t.Cleanup(func() {
		t.Logf("%d of %d runs have passed: %d faults, %d confirmed, %.1f CPU minutes",
			sum.runs, len(specs), sum.faults, sum.confirmed, sum.cpu.Minutes())
	})
	for _, s := range specs {
		t.Run(fmt.Sprint(s.SetUp, "-", s.Seed), func(t *testing.T) {
			t.Parallel()
			setUp, _ := findSetUp(s.SetUp)
			if s.Real {
				defer realBrokers.take(setUp.brokers)()
			}
			t.Logf("%s%q", s.Scenario, s.Kinds)
			o := mustPass(t, s)
			sum.mu.Lock()
			defer sum.mu.Unlock()
			sum.runs++
			sum.faults += o.faults()
			sum.confirmed += o.Confirmed
			sum.cpu += o.CPU
			for kind, n := range o.Faults {
				sum.kinds[kind] += n
			}
		})
	}
	return sum
}

func mustPass(t *testing.T, s spec) outcome {
	t.Helper()
	o, err := launch(thisProgram(t), s)
	launched.Add(1)
	if errors.Is(err, errInconclusive) {
		inconclusive.Add(1)
		t.Skip(err)
	}
	if err != nil {
		t.Fatalf("%v\nRepeat it in replicate/ with: go test ./test/internal/faults %s", err, replayFlags(t, s))
	}
	t.Log(o)
	logFigures(t, o.Figures)
	for _, note := range slices.AppendSeq(o.Notes, strings.Lines(o.Summary())) {
		t.Log(note)
	}
	return o
}

func replayFlags(t *testing.T, s spec) string {
	test, _, _ := strings.Cut(t.Name(), "/")
	switch test {
	case "TestFreshSeeds":
		return fmt.Sprintf("-run %s -runs 1 -setup %s -seed %d -faults %d -kinds %q -shape %q -lasting %v -fast %q -processes=%v",
			test, s.SetUp, s.Seed, s.Faults, *onlyKinds, s.Shape, s.Duration, s.Fast, s.Real)
	case "TestDurableJobs":
		return fmt.Sprintf("-run '%s' -durable %d -seed %d", t.Name(), *durableJobs, *firstSeed)
	case "TestCases":
		return fmt.Sprintf("-run '%s$' -seed %d -nth %d -processes=%v", t.Name(), *firstSeed, *everyNth, *processes)
	}
	return fmt.Sprintf("-run '%s' and the flags of this run", t.Name())
}

// chosenSetUps returns those that a world and the flags allow.
func chosenSetUps(t *testing.T) []setUp {
	chosen := slices.DeleteFunc(slices.Clone(setUps), func(s setUp) bool {
		return !s.traitsIn(*processes).has(s.needs) || *onlySetUp != "" && s.name != *onlySetUp
	})
	require.NotEmpty(t, chosen, "-setup is %q, and this world has no such set-up; see setup.go", *onlySetUp)
	return chosen
}

func chosenKinds(t *testing.T) []string {
	kinds := strings.FieldsFunc(*onlyKinds, func(r rune) bool { return r == ',' })
	for _, kind := range kinds {
		known := slices.ContainsFunc(faults, func(f fault) bool { return f.name == kind })
		require.True(t, known, "-kinds has %q, and there is no such fault; see table.go", kind)
	}
	return kinds
}

func freshSeed() uint64 {
	*firstSeed = cmp.Or(*firstSeed, 1+rand.Uint64N(1e9))
	return *firstSeed
}

func TestFixedSeeds(t *testing.T) {
	specs := slices.Concat(testenv.Sample(t, 5, fixedRuns), regressions, testenv.Quick(nil, slowRegressions))
	for i := range specs {
		if specs[i].Kinds == nil { // TestPartlyBrokenNetworks has the others, which would change what these seeds draw
			specs[i].Kinds = allKindsBut(partialFaults...)
		}
	}
	perform(t, specs...)
}

// fixedRuns has each set-up of a bubble.
var fixedRuns = []spec{
	{SetUp: "single", Seed: 1, Faults: 12, Full: true},
	{SetUp: "server", Seed: 5, Faults: 3, NoFlows: true, Submitters: 1, Kinds: []string{"power cut"}}, // with Offsite.Wait
	{SetUp: "server", Seed: 1, Faults: 16, Submitters: 1, Tenants: true},
	{SetUp: "server", Seed: 2, Faults: 5, Full: true, Kinds: sessionFaults},
	{SetUp: "fixed", Seed: 1, Faults: 3, Full: true},
	{SetUp: "everywhere", Seed: 1, Faults: 2, Submitters: 1},
	{SetUp: "three", Seed: 1, Faults: 3, Full: true},
	{SetUp: "balanced", Seed: 1, Faults: 2, NoFlows: true, Kinds: []string{"deploy", "lost client"}},
	watched("five", 3, "cut a zone", "", ""),
	{SetUp: "seven", Seed: 1, Faults: 1, Submitters: 1},
}

// regressions have each found a bug.
var regressions = []spec{
	// This seed has Offsite.Wait.
	{SetUp: "single", Seed: 41, Faults: 4, NoFlows: true, Loops: true, Kinds: []string{"no descriptors"}},

	// The node with the full disk restarts, so its program subscribes while the node is degraded.
	{SetUp: "everywhere", Seed: 406308292, Faults: 1, Full: true, Tenants: true, Loops: true, Kinds: []string{"full disk"}},
}

// slowRegressions are left out of a quick run.
var slowRegressions = []spec{
	{SetUp: "three", Seed: 838577962, Faults: 13, Tenants: true}, // the last fault slows the network of the metadata group's leader
}

var sessionFaults = []string{"deploy", "lost client", "slow link", "expired tokens", "awaited queue"}

// TestShortRun is for the race detector.
func TestShortRun(t *testing.T) {
	mustPass(t, spec{SetUp: "three", Seed: 2, Faults: 3, Full: true, Kinds: []string{"kill a leader", "cut", "stop"},
		Duration: 2 * time.Second})
}

func TestFreshSeeds(t *testing.T) {
	if *runs == 0 {
		t.Skip("needs -runs; .ci/check cluster/random runs it")
	}
	chosen, seed := chosenSetUps(t), freshSeed()
	var specs []spec
	for i := range *runs {
		s := spec{SetUp: chosen[i%len(chosen)].name, Seed: seed + uint64(i), Faults: *faultCount, Kinds: chosenKinds(t)}
		s.Real = *processes
		s.Duration = *faultsLast
		s.Shape = shape(*onlyShape)
		s.Tenants = s.Seed%3 != 0
		needed := func(t traits) bool {
			return slices.ContainsFunc(s.Kinds, func(kind string) bool { return faultNamed(kind).needs.has(t) })
		}
		s.Users = s.Seed%4 == 0 && !s.Real || needed(users)
		s.Loops = s.Seed%5 != 0 || needed(loops)
		s.Fast = share(*fastNodes)
		s.Transient = s.Seed%11 < 8 || s.Fast != "" || needed(transient)
		s.NoFlows = needed(flowless)
		specs = append(specs, s)
	}
	perform(t, specs...)
}

func needProcesses(t *testing.T) {
	if !*processes {
		t.Skip("needs -processes, and root")
	}
}

func TestSmoke(t *testing.T) {
	needProcesses(t)
	mustPass(t, spec{SetUp: "fixed", Seed: 1, Real: true, Faults: 2, Kinds: []string{"kill a leader", "cut"}, Duration: 2 * time.Second})
}

// In virtual time the pauses do not depend on the computer, so they can be judged.
func TestFailoversAreQuick(t *testing.T) {
	t.Parallel()
	figures := mustPass(t, spec{SetUp: "fixed", Seed: 3, Scenario: "failovers", Size: 3}).Figures
	require.LessOrEqual(t, max(figures["kill p100"], figures["shutdown p100"]), 400.0, "the pause of an election by timeout, in ms")
}

func logFigures(t *testing.T, figures map[string]float64) {
	t.Helper()
	for _, name := range slices.Sorted(maps.Keys(figures)) {
		t.Logf("%-40s %9.1f", name, figures[name])
	}
}
