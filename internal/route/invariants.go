package route

import (
	"fmt"
	"slices"
	"strings"

	"github.com/boursemq/bourse/internal/btree"
	"github.com/boursemq/bourse/internal/invariant"
)

// Check panics if an invariant of the table does not hold. It walks over all bindings.
func (t *Table) Check() {
	count, bytes := 0, int64(0)
	for e := range btree.All(t.exchanges) {
		ex := e.value
		invariant.Check(e.name == ex.Name, "exchange %q is known as %q", ex.Name, e.name)
		rebuilt := newExchange(ex.Exchange)
		for b := range btree.All(ex.bindings) {
			count++
			bytes += b.size()
			invariant.Check(b.Exchange == ex.Name && btree.Has(t.inbound, b),
				"binding %+v of exchange %q is not inbound", b.Binding, ex.Name)
			if b.Queue != "" {
				q, _ := btree.Get(t.queues, named[QueueID]{name: b.Queue})
				invariant.Check(q.value != 0 && q.value == b.queue, "binding %+v leads to no queue, or to an old one", b.Binding)
			} else {
				invariant.Check(b.queue == 0 && t.HasExchange(b.Destination), "binding %+v leads to no exchange", b.Binding)
			}
			rebuilt.add(b)
		}
		invariant.Check(rebuilt.matchers() == ex.matchers(), "exchange %q matches by something else than its bindings", ex.Name)
		if ex.Kind == HeadersMatch {
			ex.checkHeaders()
		}
	}
	invariant.Check(count == btree.Len(t.inbound), "%d bindings, and %d inbound", count, btree.Len(t.inbound))
	invariant.Check(bytes == t.bytes, "bindings of %d bytes, and %d counted", bytes, t.bytes)
}

// checkHeaders panics unless the index has each binding exactly where matching looks for it. For a binding that requires all pairs, any of
// them will do, because the choice depends on the earlier bindings.
func (ex *exchange) checkHeaders() {
	has := func(pair uint64, b *binding) bool {
		_, _, found := findSorted(ex.headers.under(pair), b, compareBinding)
		return found
	}
	for b := range btree.All(ex.bindings) {
		c, places := &b.criteria, 0
		for i := range c.list {
			if has(c.list[i].pair, b) {
				places++
			}
		}
		want := min(len(c.list), 1)
		if c.any {
			want = len(c.list)
		}
		invariant.Check(places == want, "%s is listed under %d of its pairs, want %d", b.Title(), places, want)
		invariant.Check(has(noPair, b) == (len(c.list) == 0 && !c.any), "%s is listed for every message, or not", b.Title())
	}
	for l := range btree.All(ex.headers.tree) {
		invariant.Check(len(l.bindings) > 0, "a pair without bindings")
		for _, chunk := range l.bindings {
			for _, b := range chunk {
				have, _ := btree.Get(ex.bindings, b)
				known := l.pair == noPair || slices.ContainsFunc(b.criteria.list, func(c criterion) bool { return c.pair == l.pair })
				invariant.Check(have == b && known, "%s is listed, and gone or without that pair", b.Title())
			}
		}
	}
}

// matchers returns the matching indexes of ex as text, for comparison.
func (ex *exchange) matchers() string {
	var s strings.Builder
	set := func(ts *targets) string {
		if ts == nil {
			return "-"
		}
		return fmt.Sprint(ts.queues, ts.exchanges)
	}
	if ex.direct != nil {
		for e := range btree.All(ex.direct) {
			fmt.Fprintln(&s, "direct", e.name, set(e.value))
		}
	}
	fmt.Fprintln(&s, "fanout", set(ex.fanout), "hash", slices.Concat(ex.hash.sortedList...))
	var walk func(n *topicNode, path string)
	walk = func(n *topicNode, path string) {
		if n == nil {
			return
		}
		fmt.Fprintln(&s, "topic", path, set(n.targets))
		walk(n.star, path+"/*")
		walk(n.hash, path+"/#")
		edges := n.words.few
		if n.words.many != nil {
			for e := range btree.All(n.words.many) {
				edges = append(edges, e)
			}
		}
		for _, e := range edges {
			walk(e.node, path+"/"+e.word)
		}
	}
	walk(ex.topic, "")
	return s.String()
}
