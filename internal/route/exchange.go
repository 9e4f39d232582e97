package route

import (
	"cmp"
	"slices"

	"github.com/boursemq/bourse/internal/btree"
)

// exchange is an exchange with the indexes that it needs to route. It never changes once a table refers to it. A change makes a copy, which
// shares the unchanged parts.
type exchange struct {
	Exchange
	bindings *btree.Tree[*binding] // the bindings that lead away from it, by compareBinding

	// Depending on Kind, one of these holds the bindings again, in a form made for matching.
	direct  *btree.Tree[named[*targets]] // by binding key
	topic   *topicNode
	fanout  *targets
	headers headerIndex
	hash    hashTargets
}

func newExchange(d Exchange) *exchange {
	ex := &exchange{
		Exchange: d,
		bindings: btree.New(func(a, b *binding) bool { return compareBinding(a, b) > 0 }),
	}
	if d.Kind == Direct {
		ex.direct = btree.New(afterNamed[*targets])
	}
	if d.Kind == HeadersMatch {
		ex.headers = newHeaderIndex()
	}
	return ex
}

// clone returns a copy that add and remove may change.
func (ex *exchange) clone() *exchange {
	next := *ex
	next.bindings = btree.Clone(ex.bindings)
	if ex.direct != nil {
		next.direct = btree.Clone(ex.direct)
	}
	if ex.Kind == HeadersMatch {
		next.headers = headerIndex{btree.Clone(ex.headers.tree)}
	}
	return &next
}

// add adds b, which ex does not have. No table may refer to ex yet.
func (ex *exchange) add(b *binding) {
	btree.ReplaceOrInsert(ex.bindings, b)
	switch ex.Kind {
	case Direct:
		entry, _ := btree.Find(ex.direct, named[*targets]{name: b.Key})
		btree.ReplaceOrInsert(ex.direct, named[*targets]{b.Key, entry.value.with(b)})
	case Topic:
		ex.topic = ex.topic.with(b.Key, b)
	case Fanout:
		ex.fanout = ex.fanout.with(b)
	case ConsistentHash:
		ex.hash = ex.hash.change(b, 1)
	case HeadersMatch:
		ex.headers.add(b)
	}
}

// remove removes b, which ex has. No table may refer to ex yet.
func (ex *exchange) remove(b *binding) {
	btree.Delete(ex.bindings, b)
	if ex.Kind.HasVariants() && ex.hasVariantOf(b) {
		return
	}
	switch ex.Kind {
	case Direct:
		entry, _ := btree.Find(ex.direct, named[*targets]{name: b.Key})
		if left := entry.value.without(b); left != nil {
			btree.ReplaceOrInsert(ex.direct, named[*targets]{b.Key, left})
		} else {
			btree.Delete(ex.direct, named[*targets]{name: b.Key})
		}
	case Topic:
		ex.topic = ex.topic.without(b.Key, b)
	case Fanout:
		if !ex.leadsTo(b) { // otherwise a binding with another key still leads there
			ex.fanout = ex.fanout.without(b)
		}
	case ConsistentHash:
		ex.hash = ex.hash.change(b, -1)
	case HeadersMatch:
		ex.headers.remove(b)
	}
}

// leadsTo reports whether any binding has the target of b.
func (ex *exchange) leadsTo(b *binding) bool {
	found := false
	first := &binding{Binding: Binding{Exchange: b.Exchange, Queue: b.Queue, Destination: b.Destination, Weight: -1}}
	btree.AscendGreaterOrEqual(ex.bindings, first, func(o *binding) bool {
		found = o.sameTarget(b)
		return false
	})
	return found
}

// targets is a set of queues and exchanges that bindings lead to. nil is the empty set. A set never changes; it is replaced.
type targets struct {
	queues    []QueueID // ascending
	exchanges []string  // ascending
}

// with returns the set together with the target of b.
func (ts *targets) with(b *binding) *targets {
	var out targets
	if ts != nil {
		out = *ts
	}
	if b.queue != 0 {
		out.queues = withElement(out.queues, b.queue)
	} else {
		out.exchanges = withElement(out.exchanges, b.Destination)
	}
	return &out
}

// without returns the set without the target of b; nil if that is empty.
func (ts *targets) without(b *binding) *targets {
	if ts == nil {
		return nil
	}
	out := *ts
	if b.queue != 0 {
		out.queues = withoutElement(out.queues, b.queue)
	} else {
		out.exchanges = withoutElement(out.exchanges, b.Destination)
	}
	if len(out.queues)+len(out.exchanges) == 0 {
		return nil
	}
	return &out
}

func withElement[E cmp.Ordered](sorted []E, e E) []E {
	i, found := slices.BinarySearch(sorted, e)
	if found {
		return sorted
	}
	return inserted(sorted, i, e)
}

func withoutElement[E cmp.Ordered](sorted []E, e E) []E {
	i, found := slices.BinarySearch(sorted, e)
	if !found {
		return sorted
	}
	return slices.Delete(slices.Clone(sorted), i, i+1)
}
