package backlog

import (
	"bytes"
	"cmp"
	"flag"
	"os"
	"runtime"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"
	"pgregory.net/rapid"

	"github.com/boursemq/bourse/internal/logapi"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/route"
	"github.com/boursemq/bourse/internal/wire"
)

// Goal: packed messages take a few bytes each, are unchanged when they are unpacked, and cost nothing while the queue is short. A snapshot
// does not show which messages are packed. Method: the models of this package, of the machine and of the whole broker run with blocks so
// small that most messages get packed. The delta encoding is compared with a naive one, cut short, and read from random bytes. Memory and
// allocations are measured for a long backlog.

func bySeqOrder(a, b Entry) int { return cmp.Compare(a.Seq, b.Seq) }

// drawnEntry is an entry that looks like one of a log, and now and then not. It is the same for the same seq.
func drawnEntry(seq uint64) Entry {
	n := route.Mix64(seq)
	e := Entry{Seq: seq, Ref: logapi.Ref(seq * 1100), Arrived: model.Instant(1<<60 + seq*n%3*5000), Size: uint32(seq % 7)}
	if n>>8%16 == 0 {
		e.Ref = logapi.Ref(n)
		e.Arrived = model.Instant(n << 1)
		e.Size = uint32(n)
	}
	if n>>16%8 == 0 {
		e.Deliveries = uint32(n >> 20 % 3)
		e.Failures = uint32(n >> 24 % 3)
	}
	if n>>32%8 == 0 {
		e.Part = uint8(1 + n>>40%model.MaxParts)
	}
	return e
}

// readyChain is what a snapshot holds of v.
func readyChain(v View) []byte {
	return v.Write(nil, nil, func(b []byte) ([]byte, bool) { return b, true })
}

// plainChain is the same of sorted entries.
func plainChain(sorted []Entry) []byte {
	var levels [][]Entry
	for _, e := range sorted {
		if n := len(levels); n == 0 || levels[n-1][0].Level != e.Level {
			levels = append(levels, nil)
		}
		levels[len(levels)-1] = append(levels[len(levels)-1], e)
	}
	b := wire.AppendUvarint(nil, uint64(len(levels)))
	for _, level := range levels {
		b = wire.AppendUvarint(append(b, level[0].Level), uint64(len(level)))
		before := Entry{}
		for _, e := range level {
			b = appendDelta(b, &before, &e)
			before = e
		}
	}
	return b
}

func TestDeltaEncoding(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		level := rapid.Uint8().Draw(t, "level")
		entries := make([]Entry, rapid.IntRange(1, blockEntries).Draw(t, "n"))
		seq := uint64(0)
		for i := range entries {
			seq += rapid.SampledFrom([]uint64{1, 1, 1, 2, 127, 128, 129, 1 << 40}).Draw(t, "step")
			e := drawnEntry(seq)
			if rapid.IntRange(0, 9).Draw(t, "odd") == 0 {
				e.Ref = logapi.Ref(rapid.Uint64().Draw(t, "ref"))
				e.Size = rapid.Uint32().Draw(t, "size")
				e.Arrived = model.Instant(rapid.Int64().Draw(t, "arrived"))
				e.Deliveries = rapid.Uint32().Draw(t, "deliveries")
			}
			e.HasOptional = rapid.IntRange(0, 9).Draw(t, "extra") == 0
			e.Level = level
			entries[i] = e
		}
		p, _ := pack(entries, nil)
		var room [blockEntries]Entry
		require.Equal(t, entries, p.unpack(room[:]))
		require.Equal(t, []any{entries[0], seq, len(entries)}, []any{p.first, p.last.Seq, p.n})

		b := plainChain(entries)[1:]
		read := func(b []byte) ([]Entry, error) {
			r := wire.NewReader(b)
			var got []Entry
			r.Byte()
			before := Entry{Level: level}
			for range r.Count(smallestDelta) {
				e := decodeDelta(&r, &before)
				got = append(got, e)
				before = e
			}
			return got, r.Done()
		}
		got, err := read(b)
		require.NoError(t, err)
		require.Equal(t, entries, got)
		_, err = read(b[:rapid.IntRange(0, len(b)-1).Draw(t, "cut")])
		require.Error(t, err)
	})
}

// What a machine would have written in another way is refused.
func TestDeltaEncodingRefuses(t *testing.T) {
	before := Entry{Seq: 5, Ref: 100, Arrived: 50, Size: 9}
	for name, b := range map[string][]byte{
		"nothing":                  {},
		"an unknown bit":           {deltaEnd, 0},
		"the same seq":             {deltaSeq, 0, 0},
		"a seq that needs no byte": {deltaSeq, 1, 0},
		"a seq that goes back":     append(wire.AppendUvarint([]byte{deltaSeq}, 1<<64-1), 0),
		"the same time":            {deltaArrived, 0, 0},
		"the same size":            {deltaSize, 0, 9},
		"a size too large":         wire.AppendUvarint([]byte{deltaSize, 0}, 1<<32),
		"a history of nothing":     {deltaHistory, 0, 0, 0},
		"too many deliveries":      append(wire.AppendUvarint([]byte{deltaHistory, 0}, 1<<32), 1),
		"too many failures":        wire.AppendUvarint([]byte{deltaHistory, 0, 1}, 1<<32),
		"a part of zero":           {deltaPart, 0, 0},
	} {
		r := wire.NewReader(b)
		decodeDelta(&r, &before)
		require.Error(t, r.Err(), name)
	}
	for name, b := range map[string][]byte{
		"a level too high":      {1, 3, 1, 0, 2},
		"a level twice":         {2, 1, 1, 0, 2, 1, 1, 0, 4},
		"levels out of order":   {2, 1, 1, 0, 2, 0, 1, 0, 4},
		"an empty level":        {1, 1, 0, 0, 0, 0},
		"more than there is":    {1, 1, 2, 0, 2},
		"more levels than fit":  {2, 1, 1, 0, 2},
		"a message without seq": {1, 1, 1, deltaSeq, 0, 2},
	} {
		r := wire.NewReader(b)
		decoded(&r, func(Entry) {})
		require.Error(t, r.Err(), name)
	}
}

// Whatever decodes is encoded again to the same bytes, except for overlong varints, and gives a valid set.
func FuzzDeltaEncoding(f *testing.F) {
	f.Add(plainChain([]Entry{{Seq: 1, Ref: 3, Size: 5}, drawnEntry(16), drawnEntry(17), {Seq: 18, Level: 2, Ref: 4}}))
	f.Fuzz(func(t *testing.T, b []byte) {
		var all []Entry
		r := wire.NewReader(b)
		set := decoded(&r, func(e Entry) { all = append(all, e) })
		if r.Err() != nil {
			return
		}
		set.Check(func(Entry, bool) {})
		written := readyChain(set.View())
		require.Equal(t, plainChain(all), written)
		require.LessOrEqual(t, len(written), len(b)-r.Len())
	})
}

// A message that waits far behind takes a few bytes.
func TestPackedMemory(t *testing.T) {
	const n = 300_000
	heap := func() uint64 {
		var s runtime.MemStats
		runtime.GC()
		runtime.ReadMemStats(&s)
		return s.HeapAlloc
	}
	before := heap()
	r := New(1)
	r.shape = fullShape
	for seq := range uint64(n) {
		r.Push(&Entry{Seq: seq + 1, Ref: logapi.Ref(seq * 1100), Arrived: model.Instant(1<<60 + seq*20_000), Size: 1024, Level: 0})
	}
	each := float64(int64(heap()-before)) / n
	require.Less(t, each, 9.0, "bytes of a message")
	require.Equal(t, n, r.n)
	for seq := range uint64(n) {
		require.Equal(t, seq+1, r.pop().Seq)
	}
	require.Nil(t, r.levels[0].packed)
}

// A short fifo packs nothing. Passing messages through a long one takes less than one allocation per message.
func TestPackedOnlyWhenDeep(t *testing.T) {
	r := New(1)
	r.shape = fullShape
	seq := uint64(0)
	push := func() { seq++; r.Push(&Entry{Seq: seq}) }
	for range fullShape.warm * blockEntries {
		push()
	}
	for range 10 * blockEntries {
		r.pop()
		push()
	}
	require.Nil(t, r.levels[0].packed)
	for range 100 * blockEntries {
		push()
	}
	require.Len(t, r.levels[0].packed.blocks[r.levels[0].packed.head:], 2*(100-1))
	require.Zero(t, testing.AllocsPerRun(5000, func() { push(); r.pop() }))
	for r.n > 0 {
		r.pop()
	}
	require.Nil(t, r.levels[0].packed)
	require.True(t, slices.Equal([]uint64{0, 0, 0, 0}, r.occupied[:]))
}

// TestMain makes blocks small, but where it matters how large they are.
func TestMain(m *testing.M) {
	flag.Parse()
	if f := flag.Lookup("test.bench"); f == nil || f.Value.String() == "" {
		ShrinkBlocks()
	}
	os.Exit(m.Run())
}

var (
	smallShape = blockShape{full: 3, warm: 1}
	testShapes = []blockShape{{1, 1}, smallShape, {7, 2}, {blockEntries, 1}, fullShape}
)

// Sets of equal content write equal bytes, whatever has happened to them.
func TestSnapshotShowsNoBlocks(t *testing.T) {
	const n = 3000
	var want []byte
	for _, shape := range testShapes {
		for _, stray := range []uint64{0, 7, 64} { // every n-th message is requeued
			r := New(2)
			r.shape = shape
			var back []Entry
			for seq := uint64(1); seq <= n; seq++ {
				e := drawnEntry(seq)
				e.Level = uint8(seq / 2 % 2)
				r.Push(&e)
				if stray > 0 && seq%stray == 3 {
					e, ok := r.Remove(e.Level, seq)
					require.True(t, ok)
					back = append(back, e)
				}
			}
			for _, e := range back {
				r.Insert(e)
			}
			got := readyChain(r.View())
			if want == nil {
				want = got
			}
			require.True(t, bytes.Equal(want, got), "%+v, %d", shape, stray)
		}
	}
}

// decoded reads a set of up to three levels, and tells seen each message.
func decoded(in *wire.Reader, seen func(Entry)) *Set {
	set := New(3)
	accept := func(e Entry) Entry {
		seen(e)
		return e
	}
	set.Decode(in, 3, View{}, accept, func(e Entry) { set.Push(&e) })
	return &set
}
