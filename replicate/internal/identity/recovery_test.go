package identity

import "testing"

// recoverAll does what an operator does who accepts restored copies, and waits until all nodes vote again.
func (w *world) recoverAll() {
	w.t.Helper()
	w.kill(w.members...)
	for id, d := range w.disks {
		w.launch(id, d) // which gives an empty directory its record
		pardoned := d.record.Pardoned()
		d.record = &pardoned
	}
	w.lenient = true
	w.start(w.members...)
	if w.settle(10); !w.confirm(3, 0) {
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
		if w.settle(10); !w.confirm(1, id) {
			t.Fatalf("with the old volume of node %d:%s", id, w)
		}
	}
}

func TestCorruptNodeAcceptsPardonedCopy(t *testing.T) {
	w := running(t, 3)
	restore := w.backUp(1)
	w.settle(4)
	restore()
	corrupt := *w.disks[2].record
	corrupt.Phase, corrupt.Cause = Lost, Corrupt
	w.disks[2].record = &corrupt
	w.recoverAll()
}
