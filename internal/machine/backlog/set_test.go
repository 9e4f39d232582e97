package backlog

import (
	"cmp"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"
	"pgregory.net/rapid"

	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/route"
)

// Goal: a ready set is the sorted list that it stands for, whatever is pushed, popped, removed and put back, and a view is
// of its moment. Method: a model that sorts a slice, in lock-step under random operations, with the invariants checked
// and the whole content compared; and the shapes of blocks that random operations meet too rarely.

// plainReadySet is the model: a slice, sorted when asked.
type plainReadySet []Entry

func (p *plainReadySet) pop() Entry {
	p.sort()
	e := (*p)[0]
	*p = (*p)[1:]
	return e
}

func (p *plainReadySet) sort() {
	slices.SortFunc(*p, func(a, b Entry) int { return cmp.Or(cmp.Compare(b.Level, a.Level), cmp.Compare(a.Seq, b.Seq)) })
}

// requireReady compares the content of a ready set with the model's.
func requireReady(t require.TestingT, r *Set, p *plainReadySet) {
	r.Check(func(Entry, bool) {})
	var got []Entry
	r.Each(func(e Entry) bool { got = append(got, e); return true })
	want := slices.Clone(*p)
	// each goes from the lowest level.
	slices.SortFunc(want, func(a, b Entry) int { return cmp.Or(cmp.Compare(a.Level, b.Level), cmp.Compare(a.Seq, b.Seq)) })
	if len(want) > 0 {
		require.Equal(t, want[0], r.Lowest())
	}
	require.True(t, slices.Equal(got, want), "got %v\nwant %v", got, want)
	require.Equal(t, len(want), r.n)
	require.Equal(t, plainChain(want), readyChain(r.viewOf(false)), "in a snapshot")
	if r.n > 0 {
		p.sort()
		require.Equal(t, (*p)[0], r.FirstOf(r.Top()))
	}
}

func TestReadySetModel(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		levels := rapid.SampledFrom([]int{1, 2, 10, 64, 65, 256}).Draw(t, "levels")
		r, p := New(levels), plainReadySet{}
		r.shape = rapid.SampledFrom(testShapes).Draw(t, "shape")
		seq := uint64(0)
		var out []Entry // popped or removed, may come back
		type seen struct {
			view  View
			want  []Entry
			chain []byte
		}
		var views []seen
		push := func(n int) {
			for range n {
				seq++
				e := drawnEntry(seq)
				e.Level = uint8((seq * 2654435761 >> 7) % uint64(levels))
				r.Push(&e)
				p = append(p, e)
			}
		}
		pop := func(n int) {
			for range min(n, r.n) {
				want := p.pop()
				require.Equal(t, want, r.FirstOf(r.Top()))
				got := r.pop()
				require.Equal(t, want, got)
				out = append(out, got)
			}
		}
		t.Repeat(map[string]func(*rapid.T){
			"push":      func(t *rapid.T) { push(rapid.IntRange(1, 5).Draw(t, "n")) },
			"push many": func(t *rapid.T) { push(rapid.IntRange(50, 300).Draw(t, "n")) },
			"pop":       func(t *rapid.T) { pop(rapid.IntRange(1, 5).Draw(t, "n")) },
			"pop many":  func(t *rapid.T) { pop(rapid.IntRange(50, 300).Draw(t, "n")) },
			"pop all":   func(t *rapid.T) { pop(r.n) },
			"return": func(t *rapid.T) {
				for range rapid.IntRange(1, 20).Draw(t, "n") {
					if len(out) == 0 {
						return
					}
					i := rapid.IntRange(0, len(out)-1).Draw(t, "which")
					e := out[i]
					out = slices.Delete(out, i, i+1)
					e.Failures++
					r.Insert(e)
					p = append(p, e)
				}
			},
			"remove": func(t *rapid.T) {
				for range rapid.IntRange(1, 20).Draw(t, "n") {
					if len(p) == 0 {
						return
					}
					i := rapid.IntRange(0, len(p)-1).Draw(t, "which")
					want := p[i]
					p = slices.Delete(p, i, i+1)
					requireRemove(t, &r, want)
					if rapid.Bool().Draw(t, "back") {
						out = append(out, want)
					}
				}
			},
			"remove most": func(t *rapid.T) {
				keep := rapid.IntRange(2, 50).Draw(t, "keep one in")
				for _, e := range slices.Clone(p) {
					if e.Seq%uint64(keep) != 0 {
						requireRemove(t, &r, e)
					}
				}
				p = slices.DeleteFunc(p, func(e Entry) bool { return e.Seq%uint64(keep) != 0 })
			},
			"remove what is not there": func(t *rapid.T) {
				level := uint8(rapid.IntRange(0, levels-1).Draw(t, "level"))
				at := uint64(rapid.IntRange(0, int(seq)+1).Draw(t, "seq"))
				if slices.ContainsFunc(p, func(e Entry) bool { return e.Seq == at && e.Level == level }) {
					return
				}
				_, found := r.Find(level, at)
				_, removed := r.Remove(level, at)
				require.False(t, found || removed, "message %d", at)
			},
			"view": func(t *rapid.T) {
				if len(views) == 3 {
					views = views[1:]
				}
				v := seen{view: r.View()}
				v.chain = readyChain(v.view)
				v.view.Each(func(e Entry) bool { v.want = append(v.want, e); return true })
				views = append(views, v)
			},
			"from": func(t *rapid.T) {
				level := uint8(rapid.IntRange(0, levels-1).Draw(t, "level"))
				at := uint64(rapid.IntRange(0, int(seq)+1).Draw(t, "seq"))
				limit := rapid.IntRange(1, 300).Draw(t, "limit")
				want := slices.DeleteFunc(slices.Clone(p), func(e Entry) bool { return e.Level != level || e.Seq < at })
				slices.SortFunc(want, bySeqOrder)
				want = want[:min(len(want), limit)]
				var got []Entry
				r.From(int(level), at, func(e Entry) bool { got = append(got, e); return len(got) < limit })
				require.True(t, slices.Equal(want, got), "from %d: got %v\nwant %v", at, got, want)
			},
			"": func(t *rapid.T) {
				requireReady(t, &r, &p)
				for _, v := range views {
					var got []Entry
					v.view.Each(func(e Entry) bool { got = append(got, e); return true })
					require.True(t, slices.Equal(v.want, got), "a view has changed")
					require.Equal(t, v.chain, readyChain(v.view), "what a view writes has changed")
				}
			},
		})
	})
}

func requireRemove(t require.TestingT, r *Set, want Entry) {
	found, ok := r.Find(want.Level, want.Seq)
	require.True(t, ok, "message %d is not found", want.Seq)
	require.Equal(t, want, found)
	got, ok := r.Remove(want.Level, want.Seq)
	require.True(t, ok, "message %d is not removed", want.Seq)
	require.Equal(t, want, got)
	_, ok = r.Find(want.Level, want.Seq)
	require.False(t, ok, "message %d is still found", want.Seq)
}

// What remove has thinned out does not keep the blocks of what is gone, in whatever order that goes.
func TestReadySetMergesBlocks(t *testing.T) {
	for name, next := range map[string]func(i, n int) int{
		"forward": func(i, _ int) int { return i }, "backward": func(i, n int) int { return n - 1 - i },
		"scattered": func(i, n int) int { return i * 7919 % n },
	} {
		t.Run(name, func(t *testing.T) {
			const n, keep = 100 * blockEntries, 97
			r := New(1)
			r.shape = fullShape
			for seq := range uint64(n) {
				r.Push(&Entry{Seq: seq})
			}
			left := 0
			for i := range n {
				if seq := uint64(next(i, n)); seq%keep != 0 {
					requireRemove(t, &r, Entry{Seq: seq})
				} else {
					left++
				}
			}
			require.Equal(t, left, r.n)
			r.Check(func(Entry, bool) {})
			l := &r.levels[0]
			blocks := len(l.blocks) - l.head
			if l.packed != nil {
				blocks += 1 + len(l.packed.blocks) - l.packed.head
			}
			require.LessOrEqual(t, blocks, 2+4*left/blockEntries, "%d messages", left)
		})
	}
}

// A view keeps what is removed from its blocks: at the front, in between, at the end, and of several at once.
func TestReadySetViewKeepsRemoved(t *testing.T) {
	const n = 3 * blockEntries
	for _, shape := range testShapes {
		for _, gone := range [][]uint64{{0}, {5}, {blockEntries - 1}, {blockEntries}, {n - 1}, {5, 6, blockEntries + 7, n - 2, n - 1}} {
			r := New(1)
			r.shape = shape
			for seq := range uint64(n) {
				r.Push(&Entry{Seq: seq})
			}
			v := r.View()
			for i, seq := range gone {
				requireRemove(t, &r, Entry{Seq: seq})
				r.Push(&Entry{Seq: uint64(n + i)})
			}
			want := uint64(0)
			v.Each(func(e Entry) bool {
				require.Equal(t, want, e.Seq, "removed %v", gone)
				want++
				return true
			})
			require.Equal(t, uint64(n), want)
			r.Check(func(Entry, bool) {})
		}
	}
}

// A row whose head moves on forever does not grow.
func TestReadySetRowIsUsedAgain(t *testing.T) {
	r, seq := New(1), uint64(0)
	for r.shape = fullShape; seq < 20*blockEntries; {
		seq++
		r.Push(&Entry{Seq: seq})
	}
	for range 1000 * blockEntries {
		seq++
		r.Push(&Entry{Seq: seq})
		r.pop()
	}
	require.Less(t, cap(r.levels[0].blocks)+cap(r.levels[0].packed.blocks), 100)
	r.Check(func(Entry, bool) {})
}

// Ten messages that are requeued in any order return by seq: before, between and after the backlog.
func TestReadySetReturnsToItsPlace(t *testing.T) {
	for _, waiting := range []int{0, 1, blockEntries - 1, blockEntries, blockEntries + 1} {
		for _, order := range [][]int{{0, 1, 2, 3, 4, 5, 6, 7, 8, 9}, {9, 8, 7, 6, 5, 4, 3, 2, 1, 0}, {4, 9, 0, 7, 2, 5, 8, 1, 6, 3}} {
			r := New(1)
			for seq := range uint64(10 + waiting) {
				r.Push(&Entry{Seq: seq + 1})
			}
			var held []Entry
			for range 10 {
				held = append(held, r.pop())
			}
			for _, i := range order {
				r.Insert(held[i])
			}
			for seq := range uint64(10 + waiting) {
				require.Equal(t, seq+1, r.pop().Seq)
			}
			require.Zero(t, r.n)
			r.Check(func(Entry, bool) {})
		}
	}
}

// The borders of blocks, and the one spare block.
func TestReadySetBlocks(t *testing.T) {
	for _, n := range []int{1, blockEntries - 1, blockEntries, blockEntries + 1, 2 * blockEntries, 3*blockEntries + 1} {
		r, p := New(2), plainReadySet{}
		seq := uint64(0)
		for round := range 3 {
			for range n {
				seq++
				e := Entry{Seq: seq, Level: uint8(seq % 2), Size: 3}
				r.Push(&e)
				p = append(p, e)
			}
			keep := round % 2
			for r.n > keep {
				require.Equal(t, p.pop(), r.pop())
			}
			requireReady(t, &r, &p)
		}
	}
}

func TestReadySetLevels(t *testing.T) {
	r := New(model.MaxPriorities)
	for l := range model.MaxPriorities {
		r.Push(&Entry{Seq: uint64(l + 1), Level: uint8(l)})
		require.Equal(t, l, r.Top())
	}
	for l := model.MaxPriorities - 1; l >= 0; l-- {
		require.Equal(t, uint8(l), r.pop().Level)
	}
	require.Panics(t, func() { r.pop() })
	// A level is occupied by what was returned too.
	r.Insert(Entry{Seq: 1, Level: 200})
	require.Equal(t, 200, r.Top())
	r.pop()
	require.Equal(t, [4]uint64{}, r.occupied)
}

func TestReadySetEachStops(t *testing.T) {
	r := New(2)
	for seq := range uint64(6) {
		r.Push(&Entry{Seq: seq + 1, Level: uint8(seq % 2)})
	}
	back := r.pop()
	r.Insert(back)
	for n := 1; n <= 6; n++ {
		seen := 0
		r.Each(func(Entry) bool {
			seen++
			return seen < n
		})
		require.Equal(t, n, seen)
	}
}

// Messages with and without a group stand in one order for all but who is next.
func TestReadySetGrouped(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		r := New(3)
		var want []Entry
		var frozen View
		var then []Entry
		for seq := range rapid.Uint64Range(1, 600).Draw(t, "messages") {
			e := Entry{Seq: seq, Level: uint8(route.Mix64(seq) % 3), Size: uint32(seq)}
			if rapid.Bool().Draw(t, "grouped") {
				e.HasOptional = true
				r.InsertGrouped(e)
			} else {
				r.Push(&e)
			}
			want = append(want, e)
			if rapid.IntRange(0, 3).Draw(t, "remove") == 0 {
				i := rapid.IntRange(0, len(want)-1).Draw(t, "which")
				requireRemove(t, &r, want[i])
				want = slices.Delete(want, i, i+1)
			}
			if rapid.IntRange(0, 99).Draw(t, "look") == 0 {
				frozen = r.View()
				then = nil
				frozen.Each(func(e Entry) bool { then = append(then, e); return true })
			}
		}
		slices.SortFunc(want, func(a, b Entry) int { return cmp.Or(cmp.Compare(a.Level, b.Level), cmp.Compare(a.Seq, b.Seq)) })
		r.Check(func(Entry, bool) {})
		var got, still []Entry
		r.Each(func(e Entry) bool { got = append(got, e); return true })
		require.True(t, slices.Equal(want, got), "got %v\nwant %v", got, want)
		frozen.Each(func(e Entry) bool { still = append(still, e); return true })
		require.True(t, slices.Equal(then, still), "a view has changed")
		if len(want) > 1 {
			got = nil
			r.Each(func(e Entry) bool { got = append(got, e); return len(got) < len(want)/2 })
			require.True(t, slices.Equal(want[:max(1, len(want)/2)], got), "each goes on")
		}
	})
}
