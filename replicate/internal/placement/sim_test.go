package placement

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/boursemq/bourse/internal/test/testenv"
)

// Goal: the planner converges, meets its guarantees, and makes few moves. Method: seeded histories of the world. With -v the test prints
// the figures of each event.

const mostOverLeast = 1.5

func (w *world) mixedReplicas() int {
	switch w.rnd.IntN(20) {
	case 0:
		return 1
	case 1:
		return 5
	}
	return 3
}

func (w *world) restartAll() {
	for i := range w.nodes {
		w.nodes[i].AwaySince = time.Time{}
	}
}

// history counts the copies of a world, and the least that its events required.
type history struct {
	*world
	made, least int
}

// event lets something happen, waits for convergence, and checks the guarantees.
func (h *history) event(name string, happen func()) (made, least int) {
	h.name = name
	happen()
	d, before := h.demand(), len(h.copies)
	rounds := h.settle()
	h.checkReplicas()
	h.checkZones()
	h.checkShares()
	load, bytes := h.checkBalance("load", loadOf), h.checkBalance("bytes", bytesOf)
	least = h.leastCopies(d)
	made = len(h.copies) - before
	h.t.Logf("%-16s %3d copies, at least %3d; %3d rounds; busiest node: load %.2f, bytes %.2f", name, made, least, rounds, load, bytes)
	if made < least {
		h.fail("the lower bound is wrong: %d copies met the guarantees, and it says %d", made, least)
	}
	h.made = h.made + made
	h.least = h.least + least
	return made, least
}

// memberEvent is a join or a failure. The bound on moves holds for the whole history, and also for each of these alone, so that a large
// event cannot hide the waste of a small one.
//
// It does not hold for each change of load alone. The lower bound there is a few copies that fill a node to exactly 1.5 times the mean,
// whereas the planner sheds until even its highest readings are below 1.45.
func (h *history) memberEvent(name string, happen func()) {
	h.checkCopies(h.event(name, happen))
}

// departure takes one node away. If that has a hot group, another node has to be cleared for the group, which is a change of load.
func (h *history) departure(name string, id uint64, happen func()) {
	_, groups := h.staying()
	if _, largest := sum(groups[id], loadOf); isHot(largest, h.mean(loadOf)) {
		h.event(name+", hot", happen)
	} else {
		h.memberEvent(name, happen)
	}
}

// onlyNoise requires a far longer time without a move than the events do. Wherever a limit is, a node can be so close to it that only a
// rare reading crosses it, so a late move is possible. It counts as waste, and no group may move twice.
func (h *history) onlyNoise() {
	h.name = "noise"
	before := len(h.copies)
	h.settleFor(6 * quietRounds)
	late := h.copies[before:]
	for i, m := range late {
		if slices.ContainsFunc(late[:i], func(o Move) bool { return o.Group == m.Group }) {
			h.fail("no convergence: noise alone moves group %d twice: %v", m.Group, late)
		}
	}
	h.t.Logf("%-16s %3d copies", h.name, len(late))
	h.made += len(late)
}

func (h *history) checkCopies(made, least int) {
	if float64(made) > mostOverLeast*float64(least) {
		h.fail("too many moves: %d copies, and the least is %d", made, least)
	}
}

func TestLargeCluster(t *testing.T) {
	// Seed 6 leaves a group of 0.22 times the mean beside a hot one, with no node on which it fits.
	for _, seed := range []uint64{0, 6, 1, 2, 3, 4, 5, 7, 8}[:testenv.Size(testenv.Quick(1, 2), 9)] {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			// With skew 1 the busiest queue alone is twice the mean load of a node, with 0.9 it is just within the limit.
			zones, skew := []int{3, 4, 0}[seed%3], []float64{1, 0.8, 0.9}[(seed+seed/3)%3]
			h := &history{world: newWorld(t, seed, MaxNodes-8, zones)}
			h.event("declare", func() { h.declare(h.zipf(10_000, skew), h.mixedReplicas) })
			h.memberEvent("join 8", func() {
				for i := MaxNodes - 8; i < MaxNodes; i++ {
					h.join(h.zone(i))
				}
			})
			h.memberEvent("replace", func() { n := *h.anyNode(); h.forget(n.ID); h.join(n.Zone) })
			lost := *h.anyNode()
			h.departure("lose a node", lost.ID, func() { h.node(lost.ID).AwaySince = h.now })
			h.memberEvent("join 1", func() { h.forget(lost.ID); h.join(lost.Zone) })
			h.event("shift load", func() {
				for i, load := range h.zipf(len(h.queues), skew) {
					h.queues[i].load = load
				}
				h.sumQueues()
			})
			h.event("raise", func() {
				for _, g := range h.running() {
					if g.Want < 5 && h.rnd.IntN(10) == 0 {
						g.Want += 2
					}
				}
			})
			if zones > 0 {
				h.memberEvent("lose a zone", func() {
					for i, n := range h.nodes {
						if n.Zone == "b" {
							h.nodes[i].AwaySince = h.now
						}
					}
				})
				h.memberEvent("zone returns", h.restartAll)
			}
			leaves := h.anyNode()
			h.departure("leave", leaves.ID, func() { leaves.Leaving = true })

			h.onlyNoise()
			h.name = "whole history"
			t.Logf("%d zones, skew %v, %d groups: %d copies, at least %d, ratio %.2f; %d more copies failed",
				zones, skew, len(h.groups), h.made, h.least, float64(h.made)/float64(h.least), h.failures)
			h.checkCopies(h.made, h.least)
		})
	}
}

// Here the events do not wait for each other, so they hit moves in flight. The zones are uneven and the clusters small, so the balance may
// be out of reach, but the safety rules, healing, separation and convergence are not.
func TestOverlappingEvents(t *testing.T) {
	for seed := range uint64(testenv.Size(20, 100)) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			w := newWorld(t, seed, 5+int(seed%11), int(seed%5))
			w.name = "disturbed"
			w.declare(w.zipf(200, 0.9), w.mixedReplicas)
			for range 200 {
				w.disturb()
				w.step()
			}
			w.name = "calm"
			w.paused = false
			for range rebuildAfter / round { // so that the nodes that are away count as lost
				w.step()
			}
			w.settle()
			w.checkReplicas()
			w.checkZones()
		})
	}
}

func (w *world) disturb() {
	switch n, g := w.anyNode(), w.groups[w.rnd.IntN(len(w.groups))]; w.rnd.IntN(40) {
	case 0, 1, 2:
		if n.AwaySince.IsZero() {
			n.AwaySince = w.now
		}
	case 3, 4, 5, 6, 7, 8:
		n.AwaySince = time.Time{}
	case 9:
		w.restartAll()
	case 10:
		w.join(w.zone(w.rnd.IntN(12)))
	case 11:
		n.Leaving = !n.Leaving
	case 12:
		if len(w.nodes) > 5 && !n.AwaySince.IsZero() {
			w.forget(n.ID)
		}
	case 13:
		w.paused = !w.paused && w.rnd.IntN(2) == 0
	case 14, 15, 16, 17:
		g.Want = 1 + 2*w.rnd.IntN(3)
	case 18, 19, 20: // aim at a move in flight
		if i := slices.IndexFunc(w.groups, func(g *simGroup) bool { return g.Move != Move{} }); i >= 0 {
			g = w.groups[i]
			n = w.node(g.Move.To)
			if n == nil {
				g.Want = 5
			} else if n.AwaySince.IsZero() {
				n.AwaySince = w.now
			}
		}
	}
}
