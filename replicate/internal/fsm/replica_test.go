package fsm

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"

	sm "github.com/lni/dragonboat/v4/statemachine"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/logapi"
	"github.com/boursemq/bourse/internal/test/enginetest"
	"github.com/boursemq/bourse/replicate/internal/raftentry"
	"github.com/boursemq/bourse/replicate/internal/test/testkit"
)

// Goal: the replicated state machine applies each batch of an epoch once and in order,
// whatever arrives, and its snapshots are whole or refused. Method: entries are fed to a
// replica by hand; a random mixture is compared with a naive model.

// recorder is an Observer that records its calls.
type recorder struct{ notes []string }

func (w *recorder) Applied(epoch, seq uint64, entries []logapi.Entry) {
	w.notes = append(w.notes, fmt.Sprintf("applied %d/%d %d", epoch, seq, len(entries)))
}
func (w *recorder) Opened(epoch uint64)    { w.notes = append(w.notes, fmt.Sprintf("opened %d", epoch)) }
func (w *recorder) Noted(n raftentry.Note) { w.notes = append(w.notes, fmt.Sprint("noted ", n)) }
func (w *recorder) Began(id uint64)        { w.notes = append(w.notes, fmt.Sprintf("began %d", id)) }
func (w *recorder) Gap(epoch uint64, attempt uint32) {
	w.notes = append(w.notes, fmt.Sprintf("gap %d %d", epoch, attempt))
}
func (w *recorder) Skipped(epoch uint64) {
	w.notes = append(w.notes, fmt.Sprintf("skipped %d", epoch))
}

// feed is a replica that is fed by hand.
type feed struct {
	*Replica
	t     *testing.T
	m     *enginetest.Machine
	w     *recorder
	index uint64
}

func newFeed(t *testing.T) *feed {
	f := &feed{t: t, m: enginetest.NewMachine(), w: &recorder{}}
	f.Replica = New(1, f.m, f.w, Env{})
	return f
}

// update feeds entries in one call, scribbles over them, as Raft does in time, and returns
// the results.
func (f *feed) update(payloads ...[]byte) (results []uint64) {
	f.t.Helper()
	var es []sm.Entry
	for _, p := range payloads {
		f.index++
		es = append(es, sm.Entry{Index: f.index, Cmd: slices.Clone(p)})
	}
	out, err := f.Update(es)
	if err != nil {
		f.t.Fatal(err)
	}
	for _, e := range out {
		results = append(results, e.Result.Value)
		for i := range e.Cmd {
			e.Cmd[i] = 0xEE
		}
	}
	for _, p := range f.m.Problems() {
		f.t.Error(p)
	}
	return results
}

func (f *feed) ids() (ids []uint64) {
	for _, l := range f.m.Lines() {
		ids = append(ids, l.ID)
	}
	return ids
}

// bodiesRead reads back what the machine keeps.
func (f *feed) bodiesRead() {
	f.t.Helper()
	bs := f.m.Bodies()
	if n := f.Bodies().Len(); n != len(bs) {
		f.t.Fatalf("%d commands are held, the machine keeps %d", n, len(bs))
	}
	for _, b := range bs {
		got, err := f.Bodies().Read(b.Ref, nil)
		if err != nil {
			f.t.Fatal(err)
		}
		line := f.m.Lines()[b.Ordinal-1]
		if want := enginetest.Command(line.ID, b.Size, true); !bytes.Equal(got, want) {
			f.t.Fatalf("command %d reads % x, was % x", b.Ordinal, got, want)
		}
	}
}

func TestEpochs(t *testing.T) {
	f := newFeed(t)
	step := func(what string, want []uint64, payloads ...[]byte) {
		t.Helper()
		if got := f.update(payloads...); !slices.Equal(got, want) {
			t.Fatalf("%s: results %v, want %v", what, got, want)
		}
	}
	const applied, repeat, gap, stale = ResultApplied, resultDuplicate, resultGap, resultStale
	step("nothing before an opening", []uint64{gap}, batchEntry(5, 1, 99))
	step("opening, and again", []uint64{applied, repeat}, raftentry.OpenEpoch(5), raftentry.OpenEpoch(5))
	step("in order, in one call", []uint64{applied, applied}, batchEntry(5, 1, 10, 11), batchEntry(5, 2, 12))
	step("a retry of both", []uint64{repeat, repeat}, batchEntry(5, 1, 10, 11), batchEntry(5, 2, 12))
	step("the middle is lost, then all are sent again",
		[]uint64{gap, gap, applied, applied, applied},
		batchEntry(5, 4, 14), batchEntry(5, 5, 15), batchEntry(5, 3, 13), batchEntry(5, 4, 14), batchEntry(5, 5, 15))
	step("a late copy of the first try", []uint64{repeat, repeat}, batchEntry(5, 5, 15), batchEntry(5, 4, 14))
	step("still the old leader, before the new one opens", []uint64{applied}, batchEntry(5, 6, 16))
	step("the new leader opens; the old one is over", []uint64{applied, stale, stale, stale},
		raftentry.OpenEpoch(7), batchEntry(5, 7, 98), batchEntry(5, 1, 97), raftentry.OpenEpoch(6))
	step("an epoch that nobody opened", []uint64{gap}, batchEntry(9, 1, 96))
	step("the new one goes on from 1", []uint64{gap, applied, repeat}, batchEntry(7, 2, 95), batchEntry(7, 1, 17), batchEntry(7, 1, 17))
	if want := []uint64{10, 11, 12, 13, 14, 15, 16, 17}; !slices.Equal(f.ids(), want) {
		t.Fatalf("applied %v, want %v", f.ids(), want)
	}
	f.bodiesRead()
	if (f.position != position{epoch: 7, seq: 1, commands: 8}) {
		t.Fatalf("position %+v", f.position)
	}
}

// TestEpochsRandom compares with a model that knows only what should be: of an epoch the
// numbers from 1 on, once, in order, until a higher epoch opens.
func TestEpochsRandom(t *testing.T) {
	for seed := range uint64(50) {
		rnd := rand.New(rand.NewPCG(seed, 0))
		f := newFeed(t)
		var want []uint64
		epoch, next := uint64(0), uint64(1)
		for range 200 {
			var in [][]byte
			for range 1 + rnd.IntN(5) {
				e := max(1, epoch+uint64(rnd.IntN(3))) - uint64(rnd.IntN(2))
				if rnd.IntN(10) == 0 {
					in = append(in, raftentry.OpenEpoch(e))
					if e > epoch {
						epoch = e
						next = 1
					}
					continue
				}
				seq := max(1, next+uint64(rnd.IntN(4))-min(next, 2))
				id := e<<32 | seq
				in = append(in, batchEntry(e, seq, id))
				if e == epoch && epoch > 0 && seq == next {
					want = append(want, id)
					next++
				}
			}
			f.update(in...)
		}
		if !slices.Equal(f.ids(), want) {
			t.Fatalf("seed %d: applied %v, want %v", seed, f.ids(), want)
		}
		f.bodiesRead()
	}
}

func (f *feed) snapshot() []byte {
	f.t.Helper()
	captured, err := f.PrepareSnapshot()
	if err != nil {
		f.t.Fatal(err)
	}
	f.update(batchEntry(f.position.epoch, f.position.seq+1, 1000+f.position.commands)) // beside it
	var buf bytes.Buffer
	if err := f.SaveSnapshot(captured, &buf, nil, nil); err != nil {
		f.t.Fatal(err)
	}
	return buf.Bytes()
}

func TestSnapshotRoundTrip(t *testing.T) {
	f := newFeed(t)
	f.update(raftentry.OpenEpoch(3))
	for seq := range uint64(400) {
		f.update(batchEntry(3, seq+1, 4*seq, 4*seq+1, 4*seq+2, 4*seq+3))
	}
	whole := f.snapshot() // and one batch more
	g := newFeed(t)
	if err := g.RecoverFromSnapshot(bytes.NewReader(whole), nil, nil); err != nil {
		t.Fatal(err)
	}
	if want := (position{epoch: 3, seq: 400, commands: 1600}); g.position != want {
		t.Fatalf("position %+v, want %+v", g.position, want)
	}
	g.bodiesRead()
	// What follows is the same batch that f has applied; before it comes a repeat, and
	// a gap behind it, which the table must still know.
	g.index = f.index - 1
	tail := batchEntry(3, 401, 1000+1600)
	if got := g.update(batchEntry(3, 400, 7), batchEntry(3, 402, 8)); !slices.Equal(got, []uint64{resultDuplicate, resultGap}) {
		t.Fatalf("after the snapshot: results %v", got)
	}
	g.index = f.index - 1
	g.update(tail)
	if diff := g.m.Diff(f.m); diff != "" {
		t.Fatal(diff)
	}
	if !slices.Equal(g.m.Bodies(), f.m.Bodies()) { // with their refs: snapshots travel
		t.Fatal("refs differ between replicas")
	}
	g.bodiesRead()
	if g.w.notes[0] != "skipped 3" {
		t.Fatalf("notes %q", g.w.notes)
	}

	// A second restore replaces the first.
	if err := f.RecoverFromSnapshot(bytes.NewReader(whole), nil, nil); err != nil {
		t.Fatal(err)
	}
	f.bodiesRead()
}

// Every flipped byte and every cut is noticed before the machine takes over anything.
func TestSnapshotCorruption(t *testing.T) {
	f := newFeed(t)
	f.update(raftentry.OpenEpoch(3), batchEntry(3, 1, 2, 3, 4), batchEntry(3, 2, 5, 6))
	whole := f.snapshot()
	check := func(what string, b []byte) {
		t.Helper()
		g := newFeed(t)
		err := g.RecoverFromSnapshot(bytes.NewReader(b), nil, nil)
		if err == nil {
			t.Fatalf("%s: not noticed", what)
		}
		if g.position != (position{}) || g.Bodies().Len() != 0 {
			t.Fatalf("%s: %v, and yet taken over", what, err)
		}
	}
	for i := range whole {
		b := slices.Clone(whole)
		b[i] ^= 0x10
		check(fmt.Sprintf("byte %d of %d flipped", i, len(whole)), b)
		check(fmt.Sprintf("cut at %d of %d", i, len(whole)), whole[:i])
	}
	if err := newFeed(t).RecoverFromSnapshot(bytes.NewReader(nil), nil, nil); !errors.Is(err, bourse.ErrStorage) {
		t.Fatalf("an empty snapshot: %v", err)
	}
}

// A snapshot that is being written or read stops when its replica does.
func TestSnapshotStops(t *testing.T) {
	f := newFeed(t)
	f.update(raftentry.OpenEpoch(3), batchEntry(3, 1, 2, 4, 6))
	whole := f.snapshot()
	stop := make(chan struct{})
	close(stop)
	captured, err := f.PrepareSnapshot()
	if err != nil {
		t.Fatal(err)
	}
	if err := f.SaveSnapshot(captured, &bytes.Buffer{}, nil, stop); !errors.Is(err, sm.ErrSnapshotStopped) {
		t.Errorf("SaveSnapshot: %v", err)
	}
	if err := newFeed(t).RecoverFromSnapshot(bytes.NewReader(whole), nil, stop); !errors.Is(err, sm.ErrSnapshotStopped) {
		t.Errorf("RecoverFromSnapshot: %v", err)
	}
	f.Detach()
	captured, err = f.PrepareSnapshot() // an error here ends the process
	if err != nil {
		t.Errorf("PrepareSnapshot after detach: %v", err)
	}
	if err := f.SaveSnapshot(captured, &bytes.Buffer{}, nil, make(chan struct{})); !errors.Is(err, sm.ErrSnapshotStopped) {
		t.Errorf("SaveSnapshot after detach: %v", err)
	}
	f.update(batchEntry(3, 3, 8))
	if n := len(f.ids()); n != 4 {
		t.Errorf("%d commands after detach, were 4", n)
	}
}

// So much of the log stays behind a snapshot, however large its entries are.
func TestLogIsKeptByBytes(t *testing.T) {
	for _, size := range []int{100, 60 << 10, 20 << 20} {
		f := newFeed(t)
		if at := f.CompactTo(); at != 0 {
			t.Errorf("an empty log can go up to %d", at)
		}
		const enough = 2 * keptLogBytes
		last := uint64(enough / size)
		for i := range last {
			f.noteEntry(i+1, size)
		}
		kept := int64(last-f.CompactTo()) * int64(size)
		if kept < keptLogBytes || kept > keptLogBytes+2*markBytes+int64(size) {
			t.Errorf("entries of %d bytes: %d bytes are kept, want %d", size, kept, keptLogBytes)
		}
		if len(f.marks) > 2+keptLogBytes/markBytes {
			t.Errorf("entries of %d bytes: %d marks", size, len(f.marks))
		}
	}
}

// A log of a newer release stops an old one.
func TestUnknownEntryPanics(t *testing.T) {
	newer := raftentry.OpenEpoch(1)
	newer[0] = 2
	long := batchEntry(3, 1, 2)
	binary.LittleEndian.PutUint32(long[raftentry.HeaderBytes:], 1<<31)
	for name, b := range map[string][]byte{
		"version": newer, "short": newer[:5], "length": long, "rest": append(batchEntry(3, 1, 2), 0),
	} {
		t.Run(name, func(t *testing.T) {
			f := newFeed(t)
			f.update(raftentry.OpenEpoch(3))
			defer func() {
				if recover() == nil {
					t.Fatal("applied")
				}
			}()
			f.update(b)
		})
	}
}

func TestNotesChangeNothing(t *testing.T) {
	f := newFeed(t)
	f.update(raftentry.OpenEpoch(5))
	before, n := f.position, raftentry.Note{Verb: raftentry.NoteOffer, Term: 7, Call: 8, Node: 9}
	b := n.Encode()
	if got := f.update(b); got[0] != resultStale || f.position != before || b[0] != 1 || b[1] != 1 {
		t.Errorf("% x: result %d, and the position is %+v", b, got[0], f.position)
	}
	if got, _ := raftentry.NoteOf(raftentry.ParseHeader(b), b); got != n {
		t.Errorf("decoded as %+v", got)
	}
}

// batchEntry returns an entry with one command for each id.
var batchEntry = testkit.BatchEntry
