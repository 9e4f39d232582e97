//go:build linux

package faults

import (
	"flag"
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"
)

// Goal: each kind of fault is tried with fresh seeds, in little time. Method: one list has all combinations of faults, scenarios and
// set-ups. The seed draws a sample of them in which no kind is missing.

var everyNth = flag.Uint64("nth", 0, "TestCases runs every nth of all combinations, and the seed says which; 0: a sample with each fault")

// faultCase is one row of that list.
type faultCase struct {
	all    []spec                          // without their seeds
	sample func(*rand.Rand, []spec) []spec // nil if the sample has none of them
}

// virtualCases returns the list for virtual time. The longest runs come first, so that runs side by side end at about the same time.
func virtualCases() []faultCase {
	shippedReplaceAfter := sickIn("everywhere", 0, sicknesses...)
	shippedReplaceAfter.ReplaceAfter = 0
	shippedReplaceAfter.Duration = replaceAfter + lease
	return []faultCase{
		{all: []spec{shippedReplaceAfter}},
		{all: inEachSetUp(false, usersIn("", 0, userFaults...)), sample: eachKindOnce},
		{all: inEachSetUp(false, sickIn("", 0, sicknesses...)), sample: eachKindOnce},
		{all: schedules(20), sample: func(r *rand.Rand, _ []spec) []spec { return anyOne(r, schedules(8)) }},
		{all: inParts(ordinaryFaults(false, allKindsBut(sicknesses...))), sample: eachKindOnce},
		{all: searchRuns(true), sample: func(*rand.Rand, []spec) []spec { return searchRuns(false) }},
	}
}

// realCases returns the list for real processes. Its sample leaves out what virtual time simulates well.
func realCases() []faultCase {
	kinds := []string{"kill a leader", "kill all", "power cut", "all disks full", "cut", "no descriptors", "no inodes"}
	kinds = append(kinds, "large packets", "lost connections", "absent owner", "restart a majority", "deploy")
	for _, f := range faults {
		if f.needs.has(real) {
			kinds = append(kinds, f.name)
		}
	}
	return []faultCase{
		{
			all:    inParts(ordinaryFaults(true, allKindsBut())),
			sample: func(r *rand.Rand, _ []spec) []spec { return eachKindOnce(r, ordinaryFaults(true, kinds)) },
		},
	}
}

// ordinaryFaults returns runs with all workloads. A single process has either flows or power cuts, and flows need file descriptors, so
// those faults get runs of their own.
func ordinaryFaults(realWorld bool, kinds []string) []spec {
	specs := inEachSetUp(realWorld, spec{Kinds: kinds, Full: true, Tenants: true, Loops: true, Transient: true})
	powerKinds := filter(kinds, func(kind string) bool { return faultNamed(kind).needs.has(powerCuts) })
	for _, s := range inEachSetUp(realWorld, spec{Kinds: powerKinds, Full: true, NoFlows: true}) {
		if !s.certainTraits().has(cluster) {
			specs = append(specs, s)
		}
	}
	flowlessKinds := filter(kinds, func(kind string) bool { return faultNamed(kind).needs.has(flowless) })
	return append(specs, inEachSetUp(realWorld, spec{Kinds: flowlessKinds, Full: true, NoFlows: true, Loops: true, Transient: true})...)
}

// inEachSetUp returns a copy of s for each set-up that allows some of its faults, with only those.
func inEachSetUp(realWorld bool, s spec) (specs []spec) {
	kinds := s.Kinds
	s.Real = realWorld
	for _, setUp := range setUps {
		s.SetUp = setUp.name
		has := s.certainTraits()
		s.Kinds = filter(kinds, func(kind string) bool { return has.has(faultNamed(kind).needs) })
		if has.has(setUp.needs) && len(s.Kinds) > 0 {
			s.Faults = len(s.Kinds)
			specs = append(specs, s)
		}
	}
	return specs
}

// certainTraits returns the traits that a run has with every seed; see drawPlan.
func (s spec) certainTraits() traits {
	setUp, _ := findSetUp(s.SetUp)
	has := setUp.traitsIn(s.Real)
	if s.Full {
		has |= lowMemory
	}
	if s.Full && !s.NoFlows {
		has |= flows
	}
	if s.Full && has.has(clients) {
		has |= expiring
	}
	if s.NoFlows || has.has(cluster) {
		has |= powerCuts
	}
	if s.NoFlows {
		has |= flowless
	}
	if s.Loops {
		has |= loops
	}
	if s.Transient && has.has(cluster) {
		has |= transient
	}
	if s.Users {
		has |= users
	}
	return has
}

func anyOne(r *rand.Rand, specs []spec) []spec { return []spec{specs[r.IntN(len(specs))]} }

// eachKindOnce leaves each fault in one of the runs in a cluster, in one of those outside, and in one of those in a shared directory.
func eachKindOnce(r *rand.Rand, specs []spec) []spec {
	candidates := map[string][]int{}
	key := func(s spec, kind string) string {
		return fmt.Sprint(kind, s.certainTraits().has(cluster), s.SetUp == "shared")
	}
	for i, s := range specs {
		for _, kind := range s.Kinds {
			candidates[key(s, kind)] = append(candidates[key(s, kind)], i)
		}
	}
	drawn := map[string]int{}
	var sample []spec
	for i, s := range specs {
		s.Kinds = filter(s.Kinds, func(kind string) bool {
			k := key(s, kind)
			if among := candidates[k]; among[0] == i {
				drawn[k] = among[r.IntN(len(among))]
			}
			return drawn[k] == i
		})
		s.Faults = len(s.Kinds)
		if s.Faults > 0 {
			sample = append(sample, s)
		}
	}
	return sample
}

// searchRuns returns the runs that find the planted bugs, without the bugs. Searches with the same spec share their runs.
func searchRuns(all bool) (specs []spec) {
	have := map[string]int{}
	for _, s := range searches() {
		runs := s.runs.sample
		if all {
			runs = s.runs.all
		}
		s.spec.EarlySync = false
		for key := fmt.Sprint(s.spec); have[key] < runs; have[key]++ {
			specs = append(specs, s.spec)
		}
	}
	return specs
}

// drawCases returns the runs of a world, each with a seed of its own.
func drawCases(realWorld, all bool, seed uint64) (specs []spec) {
	cases := virtualCases()
	if realWorld {
		cases = realCases()
	}
	random := rand.New(rand.NewPCG(seed, 0))
	for _, c := range cases {
		switch {
		case all:
			specs = append(specs, c.all...)
		case c.sample != nil:
			specs = append(specs, c.sample(random, c.all)...)
		}
	}
	for i := range specs {
		specs[i].Seed = seed + uint64(i)
	}
	return specs
}

// inParts splits the runs with many faults, so that runs side by side end at about the same time.
func inParts(specs []spec) (parts []spec) {
	for _, s := range specs {
		for kinds := range slices.Chunk(s.Kinds, 12) {
			s.Kinds = kinds
			s.Faults = len(kinds)
			parts = append(parts, s)
		}
	}
	return parts
}

// missingFaults returns the kinds that are the task of a world, and are not among the inflicted ones.
func missingFaults(realWorld bool, inflicted map[string]int) (missing []string) {
	for _, f := range faults {
		if f.needs.has(real) == realWorld && inflicted[f.name] == 0 {
			missing = append(missing, f.name)
		}
	}
	return missing
}

func TestCases(t *testing.T) {
	if *firstSeed == 0 {
		t.Skip("needs -seed; .ci/check cluster/faults runs it")
	}
	specs := drawCases(*processes, *everyNth > 0, *firstSeed)
	if *everyNth > 1 {
		perform(t, filter(specs, func(s spec) bool { return s.Seed%*everyNth == 0 })...)
		return
	}
	var sum *totals
	t.Cleanup(func() {
		if sum.runs == len(specs) { // or a run has failed, or -run has chosen some
			require.Empty(t, missingFaults(*processes, sum.kinds), "these faults were left out")
		}
	})
	sum = perform(t, specs...)
}

// A new fault that no case can inflict fails this test at once.
func TestEverySampleHasEveryFault(t *testing.T) {
	for _, realWorld := range []bool{false, true} {
		for seed := range uint64(50) {
			specs := drawCases(realWorld, seed == 0, seed)
			require.Equal(t, specs, drawCases(realWorld, seed == 0, seed), "a seed must repeat its runs")
			planned := map[string]int{}
			for _, s := range specs {
				for _, kind := range s.Kinds {
					if s.Faults >= len(s.Kinds) && s.certainTraits().has(faultNamed(kind).needs) {
						planned[kind]++
					}
				}
			}
			require.Empty(t, missingFaults(realWorld, planned), "seed %d", seed)
		}
	}
}

func allKindsBut(names ...string) (kinds []string) {
	for _, f := range faults {
		if !slices.Contains(names, f.name) {
			kinds = append(kinds, f.name)
		}
	}
	return kinds
}
