package identity

import (
	"slices"
	"testing"
)

func running(t *testing.T, size int) *world {
	w := newWorld(t, size, 1)
	w.heal()
	return w
}

func TestAllFoundersFormWithoutWaiting(t *testing.T) {
	w := newWorld(t, 3, 1)
	w.start(1, 2, 3)
	w.settle(8)
	if !w.healthy() { // fewer rounds than the wait takes
		t.Fatal(w)
	}
}

func TestMajorityWaitsForTheOthers(t *testing.T) {
	w := newWorld(t, 3, 1)
	w.start(1)
	w.settle(30)
	w.expect(1, Gathering)
	w.start(2)
	w.settle(8)
	w.expect(1, Forming)
	w.settle(15)
	if !w.confirm(1, 0) {
		t.Fatal(w)
	}
}

// Only node 1 can prove by itself that node 3 has never voted.
func TestLateFounderBesideBareMajority(t *testing.T) {
	w := newWorld(t, 3, 1)
	w.start(1, 2)
	w.settle(25)
	w.confirm(1, 0)
	w.kill(1)
	w.start(3)
	w.settle(25)
	w.expect(3, Stranded)
	w.kill(2)
	w.start(1)
	w.settle(8)
	if !w.confirm(1, 0) || w.running[3].stored.Generation != 0 {
		t.Fatal(w)
	}
	for _, alone := range []uint64{2, 1} { // and that only once
		w.wipe(3)
		w.kill(1, 2)
		w.start(alone, 3)
		w.settle(25)
		w.expect(3, Stranded)
	}
	w.heal()
}

func TestEmptyNodesAndSurvivor(t *testing.T) {
	w := running(t, 3)
	w.wipe(1)
	w.wipe(2)
	w.start(1, 2)
	w.settle(40)
	w.expect(1, Stranded)
	w.kill(1, 2, 3)
	w.start(1, 2)
	w.settle(40)
	w.start(3)
	w.settle(40)
	before := w.disks[3].has
	if one, three := w.running[1], w.running[3]; !one.Carries(2) || one.Standing(3) != OtherCluster || three.Standing(1) != OtherCluster ||
		three.Carries(1) || three.stored.Phase != Member || before == 0 {
		t.Fatal(w)
	}
}

func TestCopyStaysOldHoweverOftenItRestarts(t *testing.T) {
	w := running(t, 5)
	restore1, restore2 := w.backUp(1), w.backUp(2)
	w.settle(3)
	w.kill(w.members...)
	restore1()
	restore2()
	for range 20 {
		w.start(1, 2)
		w.settle(10)
		w.kill(1, 2)
	}
	w.start(1, 2, 3)
	w.settle(5)
	w.expect(1, Stranded)
	w.expect(2, Stranded)
	w.heal()
}

func TestMemberThatWasAwayLearnsOfTheCopy(t *testing.T) {
	w := running(t, 3)
	w.kill(3)
	restore := w.backUp(2)
	w.settle(4)
	restore()
	w.start(3)
	w.settle(4)
	w.kill(1)
	w.start(2)
	w.settle(10)
	w.expect(2, Stranded)
}

// Nobody can tell that the copies are old until the witness returns.
func TestWitnessOfForkStaysOut(t *testing.T) {
	for _, both := range []bool{false, true} {
		w := running(t, 3)
		restore2, restore3 := w.backUp(2), w.backUp(3)
		if !both {
			w.kill(3)
		}
		w.settle(50)
		w.confirm(1, 0)
		w.kill(1)
		restore2()
		if both {
			restore3()
		}
		w.lenient = true
		w.start(2, 3)
		w.settle(6)
		if !w.confirm(2, 0) {
			t.Fatal(w)
		}
		w.start(1)
		w.settle(10)
		w.expect(1, Excluded)
		if w.carries(3, 1) || w.running[1].Standing(2) != Accepted || !w.confirm(2, 0) {
			t.Fatal(w)
		}
	}
}

func TestSeveralCopiesMustBeAccepted(t *testing.T) {
	w := running(t, 3)
	restore1 := w.backUp(1)
	w.settle(4)
	restore2 := w.backUp(2)
	w.settle(4)
	restore1()
	restore2()
	w.start(1, 2)
	w.settle(20)
	w.expect(1, Stranded)
	w.expect(2, Stranded)
	accept := func(id uint64) {
		w.kill(id)
		accepted := w.disks[id].record.AcceptRestored()
		w.disks[id].record = &accepted
		w.start(id)
		w.settle(10)
	}
	accept(1)
	accept(2)
	w.expect(1, RestoreRefused)
	accept(3)
	if !w.healthy() || !slices.Equal(w.running[1].Electorate(), []uint64{2, 3}) {
		t.Fatal(w)
	}
	for _, p := range w.processes() {
		p.Recovered()
		w.settle(3)
	}
	if !w.healthy() || w.running[1].Electorate() != nil {
		t.Fatal(w)
	}
}

// The directories have data and no records. A majority of them serves, and the cluster gets its id when the last one has started.
func TestDirectoriesWithoutRecords(t *testing.T) {
	for _, order := range [][]uint64{{1, 2, 3}, {3, 2, 1}, {1, 3, 2}} {
		w := newWorld(t, 3, 1)
		w.confirmed = 1
		for _, d := range w.disks {
			d.has = 1
		}
		w.start(order[:2]...)
		w.settle(10)
		if !w.confirm(order[0], 0) {
			t.Fatal(order, w)
		}
		w.start(order[2])
		w.settle(10)
		for _, p := range w.running {
			if id := w.running[1].stored.Cluster; id == 0 || p.stored.Cluster != id || p.stored.Generation != 0 || !w.healthy() {
				t.Fatal(order, w)
			}
		}
	}
}

// A disk that cannot even overwrite must not keep a cluster from being drained.
func TestFrozenNodesCarry(t *testing.T) {
	w := running(t, 3)
	w.kill(w.members...)
	w.start(w.members...)
	for range 3 {
		for _, p := range w.processes() {
			p.Facts.Frozen = true
			for _, to := range p.others {
				w.ping(p, to)
			}
		}
	}
	if !w.healthy() {
		t.Fatal(w)
	}
}

func TestRetiredDirectoryRejoins(t *testing.T) {
	w := running(t, 3)
	w.kill(3)
	w.running[1].Retire(3)
	w.settle(2)
	w.kill(1)
	w.disks[3].bad = true
	w.start(3)
	w.settle(5)
	w.expect(3, Stranded)
	w.heal()
}
