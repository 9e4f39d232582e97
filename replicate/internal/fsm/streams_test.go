package fsm

import (
	"bytes"
	"encoding/binary"
	"errors"
	"slices"
	"testing"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/replicate/internal/raftentry"
)

// Goal: the batches of each stream are applied once and in order, whatever arrives. Method: entries are fed to a replica by hand.

func TestStreams(t *testing.T) {
	f := newFeed(t)
	step := func(what string, want []uint64, payloads ...[]byte) {
		t.Helper()
		if got := f.update(payloads...); !slices.Equal(got, want) {
			t.Fatalf("%s: results %v, want %v", what, got, want)
		}
	}
	const applied, repeat, gap, stale = ResultApplied, resultDuplicate, resultGap, resultStale
	const a, b, c, other = raftentry.StreamBit | 10, raftentry.StreamBit | 11, raftentry.StreamBit | 12, raftentry.StreamBit | 20
	step("nothing before the beginning", []uint64{stale}, batchEntry(a, 1, 99))
	step("two nodes begin, one of them twice", []uint64{applied, applied, repeat},
		raftentry.BeginStream(a, 0, 1), raftentry.BeginStream(other, 0, 2), raftentry.BeginStream(a, 0, 1))
	step("each in its own order", []uint64{applied, applied, applied}, batchEntry(a, 1, 1, 2), batchEntry(other, 1, 3), batchEntry(a, 2, 4))
	step("repeats and a gap", []uint64{repeat, gap, applied, applied},
		batchEntry(a, 1, 1, 2), batchEntry(a, 4, 98), batchEntry(a, 3, 5), batchEntry(a, 4, 6))
	step("a leader comes, which ends no stream", []uint64{applied, applied}, raftentry.OpenEpoch(7), batchEntry(other, 2, 7))
	step("what an earlier process has sent comes late", []uint64{stale, applied, stale, stale, applied},
		raftentry.BeginStream(c, b, 1), raftentry.BeginStream(b, a, 1), raftentry.BeginStream(a, 0, 1),
		batchEntry(a, 5, 97), batchEntry(b, 1, 8))
	step("the stream that was sent too early, again", []uint64{applied, stale, applied},
		raftentry.BeginStream(c, b, 1), batchEntry(b, 2, 96), batchEntry(c, 1, 9))
	if want := []uint64{1, 2, 3, 4, 5, 6, 7, 8, 9}; !slices.Equal(f.ids(), want) {
		t.Fatalf("applied %v, want %v", f.ids(), want)
	}
	f.bodiesRead()

	g := newFeed(t)
	if err := g.RecoverFromSnapshot(bytes.NewReader(f.snapshotNow()), nil, nil); err != nil {
		t.Fatal(err)
	}
	if g.position != f.position {
		t.Fatalf("restored as %+v, was %+v", g.position, f.position)
	}
	g.index = f.index
	got := g.update(batchEntry(c, 1, 9), batchEntry(c, 2, 10), batchEntry(other, 3, 11))
	if !slices.Equal(got, []uint64{repeat, applied, applied}) {
		t.Fatalf("after a snapshot: results %v", got)
	}
	// A flipped bit in the list of streams is noticed.
	corrupt := f.snapshotNow()
	corrupt[snapshotHeader+20] ^= 1
	if err := newFeed(t).RecoverFromSnapshot(bytes.NewReader(corrupt), nil, nil); !errors.Is(err, bourse.ErrStorage) {
		t.Fatalf("corrupt: %v", err)
	}
	// There is room for as many nodes as a cluster can have.
	for node := uint64(3); node <= maxStreams; node++ {
		step("more nodes", []uint64{applied}, raftentry.BeginStream(raftentry.StreamBit|100+node, 0, node))
	}
	step("one node too many", []uint64{stale}, raftentry.BeginStream(raftentry.StreamBit|200, 0, maxStreams+1))
	step("a removed node makes room", []uint64{applied, applied, stale},
		binary.LittleEndian.AppendUint64(raftentry.Bare(raftentry.KindForgetStream), 3),
		raftentry.BeginStream(raftentry.StreamBit|200, 0, maxStreams+1),
		raftentry.BeginStream(raftentry.StreamBit|201, 0, 3))
}

// snapshotNow returns a snapshot of the state.
func (f *feed) snapshotNow() []byte {
	f.t.Helper()
	captured, err := f.PrepareSnapshot()
	if err != nil {
		f.t.Fatal(err)
	}
	var buf bytes.Buffer
	if err := f.SaveSnapshot(captured, &buf, nil, nil); err != nil {
		f.t.Fatal(err)
	}
	return buf.Bytes()
}
