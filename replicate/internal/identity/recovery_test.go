package identity

import "testing"

// recoverAll does what an operator does who accepts restored copies, and waits until all nodes vote again.
func (w *world) recoverAll() {
	w.t.Helper()
	w.acceptRestoredOnAll()
	w.lenient = true
	w.finishRecovery()
}

// acceptRestoredOnAll stops all nodes, and creates the file RESTORED in each directory.
func (w *world) acceptRestoredOnAll() {
	w.kill(w.members...)
	for _, id := range w.members {
		d := w.disks[id]
		w.launch(id, d) // which gives an empty directory its record
		accepted := d.record.AcceptRestored()
		d.record = &accepted
	}
}

func (w *world) finishRecovery() {
	w.t.Helper()
	w.start(w.members...)
	w.settle(10)
	if !w.confirm(3, 0) {
		w.t.Fatalf("no majority:%s", w)
	}
	for _, p := range w.running {
		p.Recovered()
	}
	w.heal()
}

func TestVolumeFromBeforeRecoveryEvictsNobody(t *testing.T) {
	for _, id := range []uint64{2, 3} {
		w := running(t, 3)
		putBack := w.backUp(id)
		w.wipe(1)
		w.wipe(2)
		w.recoverAll()
		putBack()
		w.start(id)
		w.settle(10)
		if !w.confirm(1, id) {
			t.Fatalf("with the old volume of node %d:%s", id, w)
		}
	}
}

func TestCorruptNodeAcceptsRestoredCopy(t *testing.T) {
	w := running(t, 3)
	restore := w.backUp(1)
	w.settle(4)
	restore()
	corrupt := *w.disks[2].record
	corrupt.Phase = Lost
	corrupt.Cause = Corrupt
	w.disks[2].record = &corrupt
	w.recoverAll()
}

// fork lets copies of nodes 1 and 2 go on without node 3, which is down and alone has the last confirmed message.
func (w *world) fork() {
	w.t.Helper()
	restore1, restore2 := w.backUp(1), w.backUp(2)
	w.settle(50)
	w.confirm(3, 0)
	w.kill(3)
	restore1()
	restore2()
	w.lenient = true
	w.start(1, 2)
	w.settle(6)
	if !w.confirm(1, 0) {
		w.t.Fatal(w)
	}
}

func (w *world) diverge() {
	w.t.Helper()
	w.fork()
	w.start(3)
	w.settle(5)
	w.expect(3, Excluded)
}

func TestRecoveryFromDivergedNode(t *testing.T) {
	for seed := range uint64(*seeds) {
		w := newWorld(t, 3, seed)
		w.heal()
		w.diverge()
		dir, forked, putBack := w.disks[3].record.Dir, w.disks[1].record.Dir, w.backUp(1)
		w.wipe(1)
		w.wipe(2)
		w.acceptRestoredOnAll()
		w.confirmed = w.disks[3].has
		w.lenient = false
		for range 300 {
			w.randomStep(true)
			if w.carries(1, 2) && w.disks[3].record.Phase != Member {
				t.Fatalf("the empty nodes go on alone:%s", w)
			}
		}
		clear(w.cut)
		w.finishRecovery()
		putBack()
		w.start(1)
		w.settle(10)
		if w.disks[3].record.Dir != dir || !w.confirm(3, 1) || w.disks[1].record.Dir == forked && w.carries(3, 1) {
			t.Fatal(w)
		}
	}
}

func TestAcceptingCopiesKeepsForksApart(t *testing.T) {
	for name, prepare := range map[string]func(*world){
		"none emptied":          (*world).diverge,
		"one emptied":           func(w *world) { w.diverge(); w.wipe(1) },
		"fork not yet detected": (*world).fork,
	} {
		t.Run(name, func(t *testing.T) {
			w := running(t, 3)
			prepare(w)
			dir := w.disks[3].record.Dir
			w.acceptRestoredOnAll()
			w.start(1, 3) // a member that does not answer may have data
			for round := range 20 {
				if round == 10 {
					w.start(2)
				}
				w.settle(1)
				if w.carries(3, 1) || w.carries(3, 2) {
					t.Fatalf("conflicting logs meet:%s", w)
				}
			}
			w.expect(3, Excluded)
			if w.disks[3].record.Dir != dir || w.confirm(2, 0) == (name == "one emptied") {
				t.Fatal(w)
			}
		})
	}
}

func TestNoRecoveryWithoutPlainReplicaIDs(t *testing.T) {
	for _, diverged := range []bool{false, true} {
		for rejoined := range uint64(3) {
			w := running(t, 3)
			for id := range rejoined {
				w.wipe(id + 1)
				w.heal()
			}
			stuck := rejoined == 2
			if diverged {
				w.diverge()
				if w.running[3].Status().Unrecoverable != stuck {
					t.Fatal(rejoined, w)
				}
			}
			w.wipe(1)
			w.wipe(2)
			w.start(1, 2)
			w.settle(10)
			if w.running[1].Status().Unrecoverable != stuck || w.running[2].Status().Unrecoverable != stuck {
				t.Fatal(rejoined, w)
			}
			if !stuck {
				w.recoverAll()
			}
		}
	}
}
