package membership

import (
	"flag"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"testing"
)

// Goal: seekers whose Join addresses overlap form exactly one cluster. Method: each call of a round is a step of its own, so a reply may be
// stale when the round ends. Seekers start late, and crash at any step.

var seeds = flag.Int("seeds", 50, "runs of each simulation for each cluster size")

// simSeeker is a node in the forming simulation.
type simSeeker struct {
	Seeker
	join    []*simSeeker
	cluster uint64 // durable, as is the promise; 0 if it has no cluster

	up      bool
	sighted map[*simSeeker]bool
	round   *round
}

type round struct {
	uncalled   []*simSeeker
	others     []Seeker
	incomplete bool
	cluster    uint64 // of a member that has answered
}

type formingSim struct {
	t      *testing.T
	seed   uint64
	rnd    *rand.Rand
	all    []*simSeeker
	formed *Table
}

func pick[T any](rnd *rand.Rand, from []T) T { return from[rnd.IntN(len(from))] }

func addressOf(node uint64) string { return fmt.Sprint("host-", node, ":7000") }

func newFormingSim(t *testing.T, size int, seed uint64) *formingSim {
	m := &formingSim{t: t, seed: seed, rnd: rand.New(rand.NewPCG(seed, uint64(size)))}
	most := 1 + m.rnd.IntN(min(size, MaxVoters))
	for _, i := range m.rnd.Perm(size) {
		node := uint64(i + 1)
		a := &simSeeker{Seeker: Seeker{Node: node, Address: addressOf(node), Expect: max(1, most-m.rnd.IntN(2))}}
		m.all = append(m.all, a)
		a.sighted = map[*simSeeker]bool{}
	}
	for i, a := range m.all { // small views are the hard case, so a view only grows until it overlaps each earlier one
		a.join = []*simSeeker{pick(m.rnd, m.all)}
		for _, earlier := range m.all[:i] {
			if !slices.ContainsFunc(earlier.join, func(o *simSeeker) bool { return slices.Contains(a.join, o) }) {
				a.join = append(a.join, pick(m.rnd, earlier.join))
			}
		}
	}
	return m
}

func (m *formingSim) step(a *simSeeker) {
	switch r := a.round; {
	case !a.up || a.cluster != 0:
	case r == nil:
		a.round = &round{}
		for _, i := range m.rnd.Perm(len(m.all)) {
			o := m.all[i]
			if o != a && (slices.Contains(a.join, o) || a.sighted[o] || a.Promise != nil && a.Promise.Proposer == o.Node) {
				a.round.uncalled = append(a.round.uncalled, o)
			}
		}
	case len(r.uncalled) > 0:
		a.call(r.uncalled[0])
		r.uncalled = r.uncalled[1:]
	default:
		a.round = nil
		m.conclude(a, r)
	}
}

func (a *simSeeker) call(o *simSeeker) {
	switch r := a.round; {
	case !o.up:
		r.incomplete = r.incomplete || slices.Contains(a.join, o)
	case o.cluster != 0:
		r.cluster = o.cluster
	default:
		r.others = append(r.others, o.Seeker)
		maps.Copy(a.sighted, o.sighted)
		a.sighted[o] = true
		o.sighted[a] = true
	}
}

func (m *formingSim) conclude(a *simSeeker, r *round) {
	a.cluster = r.cluster
	if a.cluster != 0 {
		return
	}
	promise, formed := a.Form(r.others, !r.incomplete, func() uint64 { return m.rnd.Uint64() | 1 })
	a.Promise = promise
	switch {
	case formed == nil:
		return
	case m.formed != nil:
		m.t.Fatalf("seed %d: two clusters: %+v and %+v", m.seed, m.formed, formed)
	case !formed.Valid() || len(formed.Founders()) != formed.Voters || formed.Voters < a.Expect:
		m.t.Fatalf("seed %d: node %d expects %d voters, and forms %+v", m.seed, a.Node, a.Expect, formed)
	}
	m.formed = formed
	a.cluster = formed.Cluster
}

func (m *formingSim) run() {
	for range m.rnd.IntN(60 * len(m.all)) {
		switch a, n := pick(m.rnd, m.all), m.rnd.IntN(20); {
		case n == 0:
			a.up = false
			a.round = nil
			clear(a.sighted)
		case n < 6:
			a.up = true
		default:
			for range 1 + m.rnd.IntN(8) { // in bursts, so that one seeker can finish rounds between two calls of another
				m.step(a)
			}
		}
	}
	for range 2000 * len(m.all) {
		a := pick(m.rnd, m.all)
		a.up = true
		m.step(a)
		if !slices.ContainsFunc(m.all, func(a *simSeeker) bool { return a.cluster == 0 }) {
			return
		}
	}
	for _, a := range m.all {
		m.t.Logf("node %d: cluster %d, promise %+v", a.Node, a.cluster, a.Promise)
	}
	m.t.Fatalf("seed %d: not all seekers are in a cluster", m.seed)
}

func TestExactlyOneClusterForms(t *testing.T) {
	for size := 1; size <= 8; size++ {
		t.Run(fmt.Sprint(size, " seekers"), func(t *testing.T) {
			t.Parallel()
			for seed := range uint64(*seeds) * 4 { // a run is much cheaper than one of the planning simulation
				newFormingSim(t, size, seed).run()
			}
		})
	}
}
