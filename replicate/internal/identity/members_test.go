package identity

import (
	"slices"
	"testing"
)

// Goal: the rules hold in a cluster that grows and shrinks. Method: the world of sim_test.go, whose processes are told the members.

// startWith starts nodes if they are down, and tells them the members.
func (w *world) startWith(members, voters []uint64, ids ...uint64) {
	w.start(ids...)
	for _, id := range ids {
		w.running[id].SetMembers(members, voters)
	}
}

// Node 1 stores a record without the counter for node 4. The others have that counter of node 1 on their disks, or in a claim.
func TestCountersOfARemovedMemberExcludeNobody(t *testing.T) {
	for name, restart := range map[string][]uint64{"one restarts": {1}, "all restart": {1, 2, 3}} {
		t.Run(name, func(t *testing.T) {
			w, left := running(t, 4), []uint64{1, 2, 3}
			w.kill(4)
			w.startWith(left, left, 1)
			w.running[1].Facts.Serving = true
			w.work(w.running[1], true, false)
			if told := w.disks[1].record.Marks.Told; told[4] != 0 || w.disks[2].record.Peers[1].Marks.Told[4] == 0 {
				t.Fatalf("node 1 should have dropped the counter, and node 2 not yet:%s", w)
			}
			w.kill(restart...)
			w.startWith(left, left, left...)
			w.members = left
			w.settle(10)
			if !w.healthy() {
				t.Fatal(w)
			}
		})
	}
}

func TestClaimFromBeforeARemovalExcludesNobody(t *testing.T) {
	for _, heardFirst := range []bool{true, false} {
		w, left := running(t, 4), []uint64{1, 2, 3}
		w.settle(3) // so that node 2 knows when node 1 has last served, and takes it for no fork
		old := w.running[2].Claim()
		if heardFirst {
			w.running[1].Hear(&old, true)
		}
		w.startWith(left, left, 1)
		w.running[1].Hear(&old, true)
		w.expect(1, Voting)
	}
}

func TestCopyIsDetectedAfterARemoval(t *testing.T) {
	w, left := running(t, 4), []uint64{1, 2, 3}
	restore := w.backUp(1)
	w.settle(4)
	restore()
	w.kill(3, 4)
	w.startWith(left, left, 1, 2)
	w.settle(10)
	w.expect(1, Stranded)
}

func TestRemovedNodeDoesNotVote(t *testing.T) {
	w, left := running(t, 3), []uint64{1, 2}
	w.startWith(left, left, 1, 2, 3)
	if w.running[3].Votes() || w.running[1].Carries(3) || !w.running[1].Carries(2) {
		t.Fatal(w)
	}
}

func TestSparesAreNoMajorityForARejoin(t *testing.T) {
	w, voters := running(t, 5), []uint64{1, 2, 3}
	w.wipe(1)
	w.kill(2)
	w.startWith(w.members, voters, 1, 3, 4, 5)
	hear := func() {
		for range 3 {
			for _, p := range w.processes() {
				for _, to := range p.others {
					w.ping(p, to)
				}
			}
		}
	}
	hear()
	w.expect(1, Stranded) // though 3 of the 5 members run
	w.kill(4, 5)
	w.startWith(w.members, voters, 2)
	hear()
	w.expect(1, Rejoinable) // though only 2 of the 5 members run
	if got := w.running[1].Status().Voters; !slices.Equal(got, voters[1:]) {
		t.Errorf("nodes %v can admit it, want %v", got, voters[1:])
	}
}

// A copy that has served wins against its witnesses, so only a majority of the voters may advance that mark.
func TestSparesAreNoMajorityForServing(t *testing.T) {
	for _, c := range []struct {
		up     []uint64 // the first believes that there is a leader
		serves bool
	}{{[]uint64{1, 4, 5}, false}, {[]uint64{4, 1, 5}, false}, {[]uint64{1, 2}, true}, {[]uint64{4, 1, 2}, true}} {
		w := running(t, 5)
		w.kill(w.members...)
		w.startWith(w.members, []uint64{1, 2, 3}, c.up...)
		p := w.running[c.up[0]]
		p.Facts.Serving = true
		before := p.Record().Marks.Served
		w.settle(10)
		if p.Record().Marks.Served > before != c.serves {
			t.Errorf("nodes %v: want serving %v:%s", c.up, c.serves, w)
		}
	}
}

// startNarrow is startWith for nodes that remember few counters. Only node 1 votes, so the memories of two nodes have little in common.
func (w *world) startNarrow(ids ...uint64) {
	w.startWith(w.members, []uint64{1}, ids...)
	for _, id := range ids {
		w.running[id].Narrow()
	}
}

func TestNarrowMemoriesExcludeOnlyCopies(t *testing.T) {
	w := running(t, 5)
	w.startNarrow(w.members...)
	w.settle(4)
	if marks := w.disks[2].record.Peers[3].Marks; len(marks.Told) != 2 || !marks.Partial {
		t.Fatalf("node 2 remembers of node 3: %+v", marks)
	}
	for _, id := range w.members { // each is away while the others go on, and then hears what those remember
		w.kill(id)
		w.settle(4)
		w.startNarrow(id)
		w.settle(10)
		if !w.healthy() {
			t.Fatalf("after the restart of node %d:%s", id, w)
		}
	}
	w.kill(5)
	restore := w.backUp(3)
	w.settle(4)
	w.kill(3)
	w.startNarrow(5) // it has not heard of node 3 since the copy, except through the others
	w.settle(4)
	restore()
	w.kill(1, 2, 4)
	w.startNarrow(3)
	w.settle(10)
	if w.running[3].Votes() {
		t.Fatalf("the copy votes:%s", w)
	}
}

// A process narrows its memory once it has seen more than seven members, so a cluster can have both kinds. No directory is restored here,
// and world.work fails if a node is excluded.
func TestNarrowMemoriesShowNoFork(t *testing.T) {
	for seed := range uint64(30) {
		w, voters := newWorld(t, 5, seed), []uint64{1, 2, 3}
		w.heal()
		w.kill(w.members...)
		for range 600 {
			id := w.any()
			p := w.running[id]
			switch dice := w.rnd.IntN(100); {
			case p == nil:
				w.startWith(w.members, voters, id)
				if dice%2 == 0 {
					w.running[id].Narrow()
				}
			case dice < 1:
				w.kill(w.members...)
			case dice < 3:
				w.kill(id)
			case dice < 4:
				voters = []uint64{1, 2, 3 + w.rnd.Uint64N(3)}
				w.startWith(w.members, voters, w.members...)
			case dice < 45:
				w.ping(p, p.others[w.rnd.IntN(len(p.others))])
			default:
				p.Facts.Serving = p.Votes()
				w.work(p, true, false)
			}
		}
		w.startWith(w.members, voters, w.members...)
		w.settle(10)
		if !w.healthy() {
			t.Fatalf("seed %d:%s", seed, w)
		}
	}
}
