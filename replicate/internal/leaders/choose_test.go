package leaders

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/boursemq/bourse/replicate/internal/group"
	"github.com/boursemq/bourse/replicate/internal/membership"
)

// Goal: leaders end up spread by number and by load, and then stay. Method: tables for the decisions, and random clusters in which all
// nodes decide until none wants anything.

// viewsOf reads groups from 1 on, each as leader:load. One with ! stays, and one with ? lags.
func viewsOf(text string) (views []group.View) {
	for i, word := range strings.Fields(text) {
		s := group.View{GroupID: uint64(i + 1), Stays: strings.Contains(word, "!"), Lags: strings.Contains(word, "?")}
		_, _ = fmt.Sscanf(word, "%d:%f", &s.Leader, &s.Load) // the load may be missing
		views = append(views, s)
	}
	return views
}

func TestChoose(t *testing.T) {
	for _, c := range []struct {
		name, views string
		want        uint64 // by node 1
	}{
		{"even", "1 2 3", 0},
		{"one more is even too", "1 2 2 3", 0},
		{"two more are not", "2 2 3", 1},
		{"from the node with most", "2 2 3 3 3", 3},
		{"not one that stays", "2! 2 3", 2},
		{"all stay", "2! 2! 2!", 0},
		{"this node lags anywhere", "2 2 2 3?", 0},
		{"an election runs", "2 2 2 0", 0},
		{"load before numbers", "1 1 2:900 2:900", 3},
		{"the load that evens out most", "2:200 2:900 2:700", 2},
		{"a busy one alone stays", "1 2:9000", 0},
		{"a quiet one goes in its place", "2:9000 2", 2},
		{"a small gain", "1:900 2:1000 2:200", 0},
		{"a small load", "1 1 2:90 2:90", 0},
		{"numbers do not undo load", "1:900 2:300 2:300 2:300", 0},
	} {
		if got := choose(1, viewsOf(c.views)); got != c.want {
			t.Errorf("%s: of %s node 1 takes group %d, want %d", c.name, c.views, got, c.want)
		}
	}
}

func TestSuccessors(t *testing.T) {
	for views, want := range map[string]map[uint64]uint64{
		"2 3":             {},
		"1 1 1 1":         {1: 2, 2: 3, 3: 2, 4: 3},
		"1 1 2 2":         {1: 3, 2: 3},
		"1:500 2:900 3 3": {1: 3},
	} {
		if got := successors(1, func(uint64) []uint64 { return []uint64{2, 3} }, viewsOf(views)); !maps.Equal(got, want) {
			t.Errorf("%s: %v, want %v", views, got, want)
		}
	}
}

// The moves end even without rests, and although each node measures a little differently each time.
func TestSpreadingEnds(t *testing.T) {
	for seed := range uint64(300) {
		rnd := rand.New(rand.NewPCG(seed, 0))
		nodes, views := 2+rnd.Uint64N(membership.MaxVoters-1), make([]group.View, 1+rnd.IntN(30))
		for i := range views {
			views[i] = group.View{GroupID: uint64(i + 1), Leader: 1 + rnd.Uint64N(2),
				Load: float64(seed % 2 * rnd.Uint64N(2) * rnd.Uint64N(5000))}
		}
		for turn, last := uint64(0), uint64(0); turn < last+5*nodes; turn++ {
			seen := slices.Clone(views)
			for i := range seen {
				seen[i].Load *= 0.97 + 0.06*rnd.Float64()
			}
			if groupID := choose(turn%nodes+1, seen); groupID != 0 {
				views[groupID-1].Leader = turn%nodes + 1
				last = turn
			}
			if last > 2*nodes*uint64(len(views)) {
				t.Fatalf("seed %d: leaders still move: %v", seed, views)
			}
		}
		count, _ := tally(views)
		for node := range nodes {
			if seed%2 == 0 && count[node+1] < slices.Max(slices.Collect(maps.Values(count)))-1 {
				t.Fatalf("seed %d: %d nodes lead %v", seed, nodes, count)
			}
		}
	}
}

func TestChooseKeepsSetsApart(t *testing.T) {
	for views, want := range map[string]uint64{ // by node 1; the first three are a set
		"2 2 3 1 1 3":           1,
		"1 2 3 1 2 3":           0,
		"1 2 3 2 2 3":           4,
		"1 2 3 2! 2! 3":         0,
		"2:500 2:500 3 1:900 3": 0,
	} {
		if got := choose(1, viewsOf(views), []uint64{1, 2, 3}); got != want {
			t.Errorf("of %s node 1 takes group %d, want %d", views, got, want)
		}
	}
}

func TestSpreadingOfSetsEnds(t *testing.T) {
	for seed := range uint64(300) {
		rnd := rand.New(rand.NewPCG(seed, 0))
		nodes, views := 2+rnd.Uint64N(membership.MaxVoters-1), make([]group.View, 1+rnd.IntN(30))
		sets := make([][]uint64, 3)
		for i := range views {
			views[i] = group.View{GroupID: uint64(i + 1), Leader: 1 + rnd.Uint64N(2),
				Load: float64(seed % 2 * rnd.Uint64N(2) * rnd.Uint64N(5000))}
			for n := range sets {
				if seed%2 == 0 && n == i%4 || seed%2 == 1 && rnd.IntN(2) == 0 { // with a load they overlap too
					sets[n] = append(sets[n], views[i].GroupID)
				}
			}
		}
		for turn, last := uint64(0), uint64(0); turn < last+2*nodes; turn++ {
			if groupID := choose(turn%nodes+1, views, sets...); groupID != 0 {
				views[groupID-1].Leader = turn%nodes + 1
				last = turn
			}
			if last > 4*nodes*uint64(len(views)) {
				t.Fatalf("seed %d: leaders still move: %v", seed, views)
			}
		}
		for _, set := range sets {
			count := make([]int, nodes)
			for _, groupID := range set {
				count[views[groupID-1].Leader-1]++
			}
			if seed%2 == 0 && slices.Max(count)-slices.Min(count) > 1 {
				t.Fatalf("seed %d: the nodes lead %v of a set", seed, count)
			}
		}
	}
}
