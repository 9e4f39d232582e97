package route

import (
	"fmt"
	"math"
	"runtime"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"pgregory.net/rapid"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/btree"
	"github.com/boursemq/bourse/internal/test/testenv"
)

// Goal: a table routes by its definition, and changes without touching earlier values. Method: examples; and random changes in lock-step
// with a model that keeps plain lists.

func init() { testenv.SeedRapid() }

func TestFanoutTargetStaysWhileOneBindingLeadsThere(t *testing.T) {
	top := declared(t, Exchange{Name: "e", Kind: Fanout}, queue{Name: "q"},
		Binding{Exchange: "e", Queue: "q", Key: "1"}, Binding{Exchange: "e", Queue: "q", Key: "2"})
	top = top.remove(Binding{Exchange: "e", Queue: "q", Key: "1"})
	require.Equal(t, []string{"q"}, routed(t, top, "e", "", nil))
	top = top.remove(Binding{Exchange: "e", Queue: "q", Key: "2"})
	require.Empty(t, routed(t, top, "e", "", nil))
}

// TestManyBindings declares as many bindings as there can be, one by one: the cost of one
// must not grow with those that exist.
func TestManyBindings(t *testing.T) {
	testenv.OnlyLong(t)
	if testing.Short() {
		t.Skip("takes seconds")
	}
	top := manyTopics(t, MaxBindings)
	require.Equal(t, MaxBindings, top.BindingsOf("e"))
	_, err := top.declare([]any{Binding{Exchange: "e", Queue: "q0", Key: "one.more"}})
	require.ErrorIs(t, err, engine.ErrTooMany)
	require.Equal(t, []string{"q7"}, routed(t, top, "e", "orders.c10007.eu.paid", nil))
	start := time.Now()
	_, err = top.decode(top.encoded())
	require.NoError(t, err)
	t.Logf("encoded and decoded in %v", time.Since(start))
}

// manyTopics binds q0 to q99 by n patterns, one call each.
func manyTopics(t testing.TB, n int) *declarations {
	ds := []any{Exchange{Name: "e", Kind: Topic}}
	for i := range 100 {
		ds = append(ds, queue{Name: fmt.Sprint("q", i)})
	}
	top := declared(t, ds...)
	testenv.Within(fmt.Sprintf("declaring %d bindings", n), func() { // for hours if each looked at all others
		for i := range n {
			next, err := top.declare([]any{Binding{Exchange: "e", Queue: fmt.Sprint("q", i%100),
				Key: fmt.Sprintf("orders.c%d.*.paid", i)}})
			require.NoError(t, err)
			top = next
		}
	})
	return top
}

// manyTargets returns a table with an exchange "e", a binding to each of n queues, and a queue "free" without one.
func manyTargets(tb testing.TB, kind ExchangeKind, n int) *Table {
	e := NewTable().Edit()
	require.NoError(tb, e.AddExchange(Exchange{Name: "e", Kind: kind}, 1))
	e.AddQueue("free", QueueID(n+2))
	for i := range n {
		name := fmt.Sprint("q", i)
		e.AddQueue(name, QueueID(i+2))
		require.NoError(tb, e.AddBinding(oneOfMany(kind, name, i), n))
	}
	return e.Table
}

// oneOfMany returns the binding of manyTargets to queue number i.
func oneOfMany(kind ExchangeKind, queue string, i int) Binding {
	d := Binding{Exchange: "e", Queue: queue}
	if kind == HeadersMatch {
		d.Headers = map[string]any{"region": "eu", "customer": i}
	}
	return d
}

// One more binding leaves nearly all of a large exchange as it is. The least of some tries counts, since the runtime allocates too.
func TestOneBindingCopiesLittle(t *testing.T) {
	testenv.NotQuick(t)
	const n = 20_000 // of which a plain copy has 160 KB in addresses alone
	for _, kind := range []ExchangeKind{HeadersMatch, ConsistentHash} {
		top, least := manyTargets(t, kind, n), uint64(math.MaxUint64)
		for range 10 {
			var before, after runtime.MemStats
			runtime.ReadMemStats(&before)
			e := top.Edit()
			require.NoError(t, e.AddBinding(oneOfMany(kind, "free", n), n+1))
			runtime.ReadMemStats(&after)
			least = min(least, after.TotalAlloc-before.TotalAlloc)
		}
		t.Logf("%v: %d bytes", kind, least)
		require.Less(t, least, uint64(40<<10), "%v", kind)
	}
}

// model is the naive version of a table: lists, searched from end to end.
type model struct {
	exchanges []Exchange
	queues    []string
	bindings  []Binding
}

func (m *model) exchange(name string) *Exchange {
	i := slices.IndexFunc(m.exchanges, func(e Exchange) bool { return e.Name == name })
	if i < 0 {
		return nil
	}
	return &m.exchanges[i]
}

func sameBinding(a, b Binding) bool {
	return a.Exchange == b.Exchange && a.Queue == b.Queue && a.Destination == b.Destination && a.Key == b.Key &&
		a.Weight == b.Weight && string(AppendHeaders(nil, a.Headers)) == string(AppendHeaders(nil, b.Headers))
}

func (m *model) matches(b Binding, kind ExchangeKind, key string, headers map[string]any) bool {
	switch kind {
	case Direct:
		return b.Key == key
	case Topic:
		return naiveMatch(splitWords(b.Key), splitWords(key))
	case HeadersMatch:
		all := b.Headers["x-match"] != "any"
		for name, want := range b.Headers {
			got, ok := headers[name]
			if name == "x-match" {
				continue
			}
			if hit := ok && (want == nil || want == got); hit != all {
				return hit
			}
		}
		return all
	}
	return true
}

// reach returns the queues that a message at the exchange reaches, by the definition:
// follow all bindings; then, as long as an exchange that was asked reaches no queue and
// reaches no other such exchange one-way, follow the alternates of all these.
func (m *model) reach(name, key string, headers map[string]any) map[string]bool {
	got := map[string]bool{}
	links := map[string]map[string]bool{} // of the exchanges asked, to queues ("/q") and exchanges
	var ask func(name string)
	ask = func(name string) {
		ex := m.exchange(name)
		if links[name] != nil || ex == nil {
			return
		}
		links[name] = map[string]bool{}
		for _, b := range m.bindings {
			if b.Exchange != name || !m.matches(b, ex.Kind, key, headers) {
				continue
			}
			if b.Queue != "" {
				got[b.Queue] = true
				links[name]["/"+b.Queue] = true
			} else {
				links[name][b.Destination] = true
				ask(b.Destination)
			}
		}
	}
	leads := func(from string) map[string]bool { // all that is behind from
		seen := map[string]bool{}
		var walk func(string)
		walk = func(at string) {
			for to := range links[at] {
				if !seen[to] {
					seen[to] = true
					walk(to)
				}
			}
		}
		walk(from)
		return seen
	}
	ask(name)
	asked := map[string]bool{}
	for {
		waiting := map[string]bool{}
		for at := range links {
			routed := false
			for to := range leads(at) {
				routed = routed || strings.HasPrefix(to, "/")
			}
			waiting[at] = !routed && !asked[at] && m.exchange(at).Alternate != ""
		}
		var turn []string
		for at, waits := range waiting {
			for to := range leads(at) {
				if waiting[to] && !leads(to)[at] {
					waits = false
				}
			}
			if waits {
				turn = append(turn, at)
			}
		}
		if len(turn) == 0 {
			return got
		}
		for _, at := range turn {
			asked[at] = true
			links[at][m.exchange(at).Alternate] = true
			ask(m.exchange(at).Alternate)
		}
	}
}

func (m *model) declare(d any) {
	switch d := d.(type) {
	case Exchange:
		if m.exchange(d.Name) == nil {
			m.exchanges = append(m.exchanges, d)
		}
	case queue:
		if !slices.Contains(m.queues, d.Name) {
			m.queues = append(m.queues, d.Name)
		}
	case Binding:
		if !slices.ContainsFunc(m.bindings, func(b Binding) bool { return sameBinding(b, d) }) {
			m.bindings = append(m.bindings, d)
		}
	}
}

func (m *model) remove(d any) {
	var gone func(Binding) bool
	switch d := d.(type) {
	case Exchange:
		m.exchanges = slices.DeleteFunc(m.exchanges, func(e Exchange) bool { return e.Name == d.Name })
		gone = func(b Binding) bool { return b.Exchange == d.Name || b.Destination == d.Name }
	case queue:
		m.queues = slices.DeleteFunc(m.queues, func(q string) bool { return q == d.Name })
		gone = func(b Binding) bool { return b.Queue == d.Name }
	case Binding:
		gone = func(b Binding) bool { return sameBinding(b, d) }
	}
	m.bindings = slices.DeleteFunc(m.bindings, gone)
}

// Exchanges of the model by kind; a hash is tested on its own, as its choice is no definition.
var modelExchanges = []Exchange{
	{Name: "d", Kind: Direct, Alternate: "f"}, {Name: "d2", Kind: Direct, Alternate: "t"}, {Name: "f", Kind: Fanout, Alternate: "h"},
	{Name: "t", Kind: Topic}, {Name: "t2", Kind: Topic, Alternate: "d"}, {Name: "h", Kind: HeadersMatch, Alternate: "d2"},
}

func drawModelBinding(t *rapid.T) Binding {
	ex := rapid.SampledFrom(modelExchanges).Draw(t, "exchange")
	b := Binding{Exchange: ex.Name, Key: drawModelKey(t, "a", "b", "*", "#")}
	if rapid.Bool().Draw(t, "to queue") {
		b.Queue = rapid.SampledFrom([]string{"q1", "q2", "q3"}).Draw(t, "queue")
	} else {
		b.Destination = rapid.SampledFrom(modelExchanges).Draw(t, "destination").Name
	}
	if ex.Kind == HeadersMatch {
		b.Headers = drawModelHeaders(t, nil, int64(1), "1")
		if rapid.Bool().Draw(t, "any") {
			b.Headers["x-match"] = "any"
		}
	}
	return b
}

func drawModelHeaders(t *rapid.T, values ...any) map[string]any {
	return rapid.MapOfN(rapid.SampledFrom([]string{"a", "b"}), rapid.SampledFrom(values), 0, 2).Draw(t, "headers")
}

func drawModelKey(t *rapid.T, words ...string) string {
	return strings.Join(rapid.SliceOfN(rapid.SampledFrom(words), 0, 3).Draw(t, "key"), ".")
}

func TestTableAgreesWithModel(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		top := newDeclarations()
		m := &model{}
		// Most of the time there is something to bind.
		start := []any{queue{Name: "q1"}, queue{Name: "q2"}, queue{Name: "q3"}}
		for _, ex := range modelExchanges {
			start = append(start, ex)
		}
		for range rapid.IntRange(0, 12).Draw(t, "bindings") {
			start = append(start, drawModelBinding(t))
		}
		top, err := top.declare(start)
		require.NoError(t, err)
		for _, d := range start {
			m.declare(d)
		}
		type old struct {
			top   *declarations
			bytes []byte
		}
		var past []old
		t.Repeat(map[string]func(*rapid.T){
			"declare": func(t *rapid.T) {
				var d any
				switch rapid.IntRange(0, 5).Draw(t, "what") {
				case 0:
					d = rapid.SampledFrom(modelExchanges).Draw(t, "exchange")
				case 1:
					d = queue{Name: rapid.SampledFrom([]string{"q1", "q2", "q3"}).Draw(t, "queue")}
				default:
					b := drawModelBinding(t)
					if m.exchange(b.Exchange) == nil || b.Queue != "" && !slices.Contains(m.queues, b.Queue) ||
						b.Destination != "" && m.exchange(b.Destination) == nil {
						next, err := top.declare([]any{b})
						require.Error(t, err)
						require.Same(t, top, next)
						return
					}
					d = b
				}
				past = append(past, old{top, top.encoded()})
				next, err := top.declare([]any{d})
				require.NoError(t, err)
				m.declare(d)
				top = next
			},
			"remove": func(t *rapid.T) {
				var d any
				switch rapid.IntRange(0, 7).Draw(t, "what") {
				case 0:
					d = rapid.SampledFrom(modelExchanges).Draw(t, "exchange")
				case 1:
					d = queue{Name: rapid.SampledFrom([]string{"q1", "q2", "q3"}).Draw(t, "queue")}
				default:
					d = drawModelBinding(t)
					if len(m.bindings) > 0 {
						d = rapid.SampledFrom(m.bindings).Draw(t, "binding")
					}
				}
				past = append(past, old{top, top.encoded()})
				m.remove(d)
				top = top.remove(d)
			},
			"route": func(t *rapid.T) {
				name := rapid.SampledFrom(modelExchanges).Draw(t, "exchange").Name
				key := drawModelKey(t, "a", "b", "c")
				headers := drawModelHeaders(t, int64(1), "1")
				ids, err := top.Route(name, key, headers, nil)
				if m.exchange(name) == nil {
					require.ErrorIs(t, err, engine.ErrNoExchange)
					return
				}
				require.NoError(t, err)
				require.True(t, slices.IsSorted(ids))
				require.Len(t, slices.Compact(slices.Clone(ids)), len(ids), "a queue twice")
				want := m.reach(name, key, headers)
				got := map[string]bool{}
				for _, id := range ids {
					got[top.names[id]] = true
				}
				require.Equal(t, want, got)
			},
			"": func(t *rapid.T) {
				top.Check()
				require.Equal(t, len(m.bindings), btree.Len(top.inbound))
				for b := range top.Bindings {
					require.True(t, slices.ContainsFunc(m.bindings, func(o Binding) bool { return sameBinding(o, b) }), "%+v", b)
				}
				b := top.encoded()
				decoded, err := top.decode(b)
				require.NoError(t, err)
				decoded.Check()
				require.Equal(t, b, decoded.AppendBindings(decoded.AppendExchanges(nil)))
				if len(past) > 0 {
					p := past[len(past)/2]
					require.Equal(t, p.bytes, p.top.encoded(), "an old table changed")
					p.top.Check()
				}
			},
		})
	})
}
