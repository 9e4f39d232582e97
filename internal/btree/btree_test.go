package btree

import (
	"cmp"
	"math/rand/v2"
	"runtime"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"
	"pgregory.net/rapid"

	"github.com/boursemq/bourse/internal/test/testenv"
)

// Goal: a tree is the sorted slice that it stands for, and Bytes is what it takes. Method: both in lock-step under random operations, with
// copies that must stay as they were; the heap with a tree of many elements that came in some order.

type pair struct {
	key   int
	value string
}

func init() { testenv.SeedRapid() }

func afterKey(a, b pair) bool { return a.key > b.key }

func (p pair) compare(key int) int { return cmp.Compare(p.key, key) }

// requireEqual compares all that can be asked of a tree without a change.
func requireEqual(t require.TestingT, want []pair, tree *Tree[pair], key int) {
	require.Equal(t, len(want), Len(tree))
	got, outside := []pair{}, int64(0)
	take := func(p pair) bool { got = append(got, p); return true }
	Ascend(tree, take)
	require.Equal(t, want, got)
	for _, p := range want {
		outside += int64(len(p.value))
	}
	table := bodyOf(tree).table
	if table == nil {
		require.Equal(t, outside+int64(len(want))*ElementBytes[pair](), Bytes(tree))
	} else {
		requireSound(t, table)
	}

	i, found := slices.BinarySearchFunc(want, key, pair.compare)
	got = []pair{}
	AscendGreaterOrEqual(tree, pair{key: key}, take)
	require.Equal(t, append([]pair{}, want[i:]...), got)
	got = []pair{}
	DescendLessOrEqual(tree, pair{key: key}, take)
	slices.Reverse(got)
	end := i
	if found {
		end++
	}
	require.Equal(t, append([]pair{}, want[:end]...), got)

	at, has := Get(tree, pair{key: key})
	require.Equal(t, found, has)
	if table == nil {
		same, has := Find(tree, pair{key: key})
		require.Equal(t, at, same)
		require.Equal(t, found, has)
	}
	require.Equal(t, found, Has(tree, pair{key: key}))
	first, ok := Min(tree)
	last, _ := Max(tree)
	require.Equal(t, len(want) > 0, ok)
	if found {
		require.Equal(t, want[i], at)
	}
	if ok {
		require.Equal(t, []pair{want[0], want[len(want)-1]}, []pair{first, last})
		n := 0
		Ascend(tree, func(pair) bool { n++; return false })
		require.Equal(t, 1, n, "it goes on")
	}
}

func TestTreeModel(t *testing.T) {
	testModel(t, Maker(afterKey, func(p pair) int { return len(p.value) }))
}

func testModel(t *testing.T, empty func() *Tree[pair]) {
	type copied struct {
		want []pair
		tree *Tree[pair]
	}
	rapid.Check(t, func(t *rapid.T) {
		tree := empty()
		want := []pair{}
		var copies []copied
		key := rapid.IntRange(0, 100)
		removed := func(i int, got pair, ok bool) {
			require.True(t, ok)
			require.Equal(t, want[i], got)
			want = slices.Delete(want, i, i+1)
		}
		t.Repeat(map[string]func(*rapid.T){
			"insert": func(t *rapid.T) {
				p := pair{key.Draw(t, "key"), rapid.SampledFrom([]string{"", "a", "bc"}).Draw(t, "value")}
				i, found := slices.BinarySearchFunc(want, p.key, pair.compare)
				had, replaced := ReplaceOrInsert(tree, p)
				require.Equal(t, found, replaced)
				if found {
					require.Equal(t, want[i], had)
					want[i] = p
				} else {
					want = slices.Insert(want, i, p)
				}
			},
			"delete": func(t *rapid.T) {
				k := key.Draw(t, "key")
				got, ok := Delete(tree, pair{key: k})
				if i, found := slices.BinarySearchFunc(want, k, pair.compare); found {
					removed(i, got, ok)
				} else {
					require.False(t, ok)
				}
			},
			"delete first": func(t *rapid.T) {
				if got, ok := DeleteMin(tree); len(want) > 0 {
					removed(0, got, ok)
				} else {
					require.False(t, ok)
				}
			},
			"delete last": func(t *rapid.T) {
				if got, ok := DeleteMax(tree); len(want) > 0 {
					removed(len(want)-1, got, ok)
				} else {
					require.False(t, ok)
				}
			},
			"clone": func(*rapid.T) { copies = append(copies, copied{slices.Clone(want), Clone(tree)}) },
			"clear": func(t *rapid.T) {
				if rapid.IntRange(0, 9).Draw(t, "clear") == 0 {
					Clear(tree)
					want = want[:0]
				}
			},
			"": func(t *rapid.T) {
				k := key.Draw(t, "look at")
				requireEqual(t, want, tree, k)
				for _, c := range copies {
					requireEqual(t, c.want, c.tree, k)
				}
			},
		})
	})
	require.Zero(t, Bytes((*Tree[pair])(nil)))
}

// heap is the bytes in use once all is collected that can be.
func heap() int64 {
	var m runtime.MemStats
	runtime.GC()
	runtime.GC()
	runtime.ReadMemStats(&m)
	return int64(m.HeapAlloc)
}

// sizes are elements as large as those of queues are.
type (
	small  struct{ key, _, _ uint64 }
	medium struct{ key, _, _, _, _ uint64 }
	large  struct {
		key, _, _, _, _ uint64
		_               string
	}
)

func TestBytes(t *testing.T) {
	testenv.NotQuick(t)
	testBytes(t, "small", func(k uint64) small { return small{key: k} }, func(a, b small) bool { return a.key > b.key })
	testBytes(t, "medium", func(k uint64) medium { return medium{key: k} }, func(a, b medium) bool { return a.key > b.key })
	testBytes(t, "large", func(k uint64) large { return large{key: k} }, func(a, b large) bool { return a.key > b.key })
}

func testBytes[T any](t *testing.T, name string, of func(uint64) T, after func(a, b T) bool) {
	const n = 50_000
	inOrder := make([]uint64, n)
	for i := range inOrder {
		inOrder[i] = uint64(i)
	}
	mixed := slices.Clone(inOrder)
	rand.New(rand.NewPCG(1, 1)).Shuffle(n, func(i, j int) { mixed[i], mixed[j] = mixed[j], mixed[i] })
	for _, c := range []struct {
		name string
		keys []uint64
		pass uint64 // how often all elements are replaced by later ones
	}{
		{"in order", inOrder, 0}, {"in any order", mixed, 0}, {"in order, for long", inOrder, 2}, {"in any order, for long", mixed, 2},
	} {
		t.Run(name+" "+c.name, func(t *testing.T) {
			before := heap()
			tree := New(after)
			for round := range c.pass + 1 {
				for _, k := range c.keys {
					ReplaceOrInsert(tree, of(k+round*n))
					if round > 0 {
						Delete(tree, of(k+(round-1)*n))
					}
				}
			}
			took := heap() - before
			t.Logf("%.1f bytes each, counted %.1f", float64(took)/n, float64(Bytes(tree))/n)
			require.Equal(t, n, Len(tree))
			require.InEpsilon(t, took, Bytes(tree), 1.0/6)
		})
	}
}
