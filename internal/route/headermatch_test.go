package route

import (
	"fmt"
	"math"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
	"pgregory.net/rapid"
)

// Goal: a headers exchange finds the bindings that match, and does not look at the others. Method: a reference that tries every binding,
// on random tables that change; and the bindings counted that a message tries.

// naiveHeaders is the definition.
func naiveHeaders(want, have map[string]any) bool {
	mode, _ := want[matchHeader].(string)
	all := !strings.HasPrefix(mode, "any")
	for name, v := range want {
		if name == matchHeader || strings.HasPrefix(name, "x-") && !strings.HasSuffix(mode, "-with-x") {
			continue
		}
		got, hit := have[name]
		if hit && v != nil {
			a, _ := plainForm(got)
			b, _ := plainForm(v)
			hit = a.equal(b)
		}
		if hit != all {
			return hit
		}
	}
	return all
}

// naiveRoute returns the queues that a message at exchange "h" goes to, in the order of Route, and how many bindings match.
func naiveRoute(top *declarations, headers map[string]any) (ids []QueueID, matches int) {
	for b := range top.Bindings {
		if naiveHeaders(b.Headers, headers) {
			ids = append(ids, QueueID(slices.Index(top.names, b.Queue)))
		}
	}
	matches = len(ids)
	slices.Sort(ids)
	return slices.Compact(ids), matches
}

func drawHeaders(t *rapid.T, values ...any) map[string]any {
	values = append(values, 1, 1.0, uint8(2), "1", "", strings.Repeat("v", 200), true, math.NaN(), math.Inf(1), []byte("1"), []byte{})
	return rapid.MapOfN(rapid.SampledFrom([]string{"a", "b", "c", "x-d"}), rapid.SampledFrom(values), 0, 4).Draw(t, "headers")
}

func drawHeadersBinding(t *rapid.T) Binding {
	d := Binding{Exchange: "h", Queue: fmt.Sprint("q", rapid.IntRange(0, 4).Draw(t, "queue")), Headers: drawHeaders(t, nil, nil, nil)}
	if mode := rapid.SampledFrom([]string{"", "all", "any", "all-with-x", "any-with-x"}).Draw(t, "mode"); mode != "" {
		d.Headers[matchHeader] = mode
	}
	return d
}

func TestHeadersAgreeWithNaive(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		queues := []any{queue{Name: "q0"}, queue{Name: "q1"}, queue{Name: "q2"}, queue{Name: "q3"}, queue{Name: "q4"}}
		top, err := newDeclarations().declare(append(queues, Exchange{Name: "h", Kind: HeadersMatch}))
		require.NoError(t, err)
		compare := func(top *declarations) {
			headers := drawHeaders(t)
			want, matches := naiveRoute(top, headers)
			got, err := top.Route("h", "", headers, nil)
			require.NoError(t, err)
			require.Equal(t, want, got, "%v", headers)
			ex, _ := top.exchange("h")
			w := walk{table: top.Table, headers: headers}
			matchHeaders(&w, 0, ex.headers)
			require.Len(t, w.dst, matches, "a binding was found twice")
		}
		var past []*declarations
		for range rapid.IntRange(1, 30).Draw(t, "changes") {
			past = append(past, top)
			have := slices.Collect(top.Bindings)
			switch what := rapid.IntRange(0, 9).Draw(t, "what"); {
			case what == 0:
				q := rapid.SampledFrom(queues).Draw(t, "queue")
				top = top.remove(q)
				top, err = top.declare([]any{q})
				require.NoError(t, err)
			case what < 4 && len(have) > 0:
				top = top.remove(rapid.SampledFrom(have).Draw(t, "binding"))
			default:
				top, err = top.declare([]any{drawHeadersBinding(t), drawHeadersBinding(t)})
				require.NoError(t, err)
			}
			top.Check()
			compare(top)
		}
		compare(rapid.SampledFrom(past).Draw(t, "an old table"))
	})
}

// tried returns how many bindings of exchange "h" a message is compared with.
func tried(top *declarations, headers map[string]any) int {
	ex, _ := top.exchange("h")
	n := lenSorted(ex.headers.under(noPair))
	for name, v := range headers {
		f, _ := plainForm(v)
		n += lenSorted(ex.headers.under(pairOf(name, &f))) + lenSorted(ex.headers.under(pairOf(name, &headerValue{})))
	}
	return n
}

// manyHeaders binds 100 queues by n criteria of which a message fulfils few: customers of one region, any of two tags, and a header that
// must be there beside one with a value.
func manyHeaders(tb testing.TB, n int) *declarations {
	ds := []any{Exchange{Name: "h", Kind: HeadersMatch}}
	for i := range 100 {
		ds = append(ds, queue{Name: fmt.Sprint("q", i)})
	}
	for i := range n {
		h := map[string]any{"a-region": "eu", "customer": i}
		switch i % 4 {
		case 2:
			h = map[string]any{"x-match": "any", "tag": fmt.Sprint("t", i), "label": fmt.Sprint("l", i)}
		case 3:
			h = map[string]any{"a-trace": nil, "order": i}
		}
		ds = append(ds, Binding{Exchange: "h", Queue: fmt.Sprint("q", i%100), Headers: h})
	}
	return declared(tb, ds...)
}

// manyHeadersMessage matches the bindings 0, 2 and 3 of manyHeaders.
var manyHeadersMessage = map[string]any{"a-region": "eu", "customer": 0, "tag": "t2", "label": "l2", "a-trace": "x", "order": 3}

func TestHeadersWorkStaysWithManyBindings(t *testing.T) {
	for _, n := range []int{12, 12_000} {
		top := manyHeaders(t, n)
		require.Equal(t, []string{"q0", "q2", "q3"}, routed(t, top, "h", "", manyHeadersMessage))
		require.LessOrEqual(t, tried(top, manyHeadersMessage), 4, "of %d bindings", n) // the one for any of two headers counts twice
		require.Zero(t, tried(top, map[string]any{"other": 1}))
	}
}
