package route

import (
	"strings"

	"github.com/boursemq/bourse/internal/btree"
	"github.com/boursemq/bourse/internal/invariant"
	"github.com/boursemq/bourse/internal/rabbitmq/amqpprop"
)

// This file matches the headers of a message against the bindings of a HeadersMatch exchange.
//
// Each criterion is a pair of a name and the value that it must have. A binding that requires all of its pairs is indexed under one of
// them, and a binding that requires any is indexed under each. A message looks up its own pairs. So it is checked only against the bindings
// that it matches, and those that happen to be indexed under one of its pairs. Bindings that have nothing in common with it cost nothing.
//
// A binding that requires all pairs is indexed under the pair that has the fewest bindings. With region=eu and customer=4711, that is soon
// the customer.

// criteria are the Headers of a binding, prepared for matching.
type criteria struct {
	any  bool
	list []criterion // by name; only those that count in the mode
}

type criterion struct {
	name  string
	value headerValue // tagNil: the header must be present, with whatever value
	pair  uint64      // pairOf name and value
}

// newCriteria prepares h, which has passed validateCriteria, for matching. The criteria keep the values of h.
func newCriteria(h map[string]any) criteria {
	var mode matchMode // a missing mode is all
	if v, ok := h[matchHeader]; ok {
		mode, ok = parseMatchMode(v)
		invariant.Check(ok, "criteria with an unknown mode")
	}
	c := criteria{any: mode.any}
	for _, name := range sortedNames(nil, h) {
		if name == matchHeader || !mode.withX && strings.HasPrefix(name, "x-") {
			continue
		}
		f, ok := plainForm(h[name])
		invariant.Check(ok, "a criterion is of no header type")
		c.list = append(c.list, criterion{name: name, value: f, pair: pairOf(name, &f)})
	}
	return c
}

// match reports whether h fulfils the criteria of a binding that is indexed under pair. Without criteria, every message does. If one
// criterion is enough, pair must be the first that holds, so that a message with several matching pairs finds the binding only once.
// With bytesAreText, a string equals the same bytes, as it does in RabbitMQ.
func (c *criteria) match(h map[string]any, pair uint64, bytesAreText bool) bool {
	for i := range c.list {
		if c.list[i].match(h, bytesAreText) == c.any {
			return c.any && c.list[i].pair == pair
		}
	}
	return !c.any
}

func (c *criterion) match(h map[string]any, bytesAreText bool) bool {
	v, ok := h[c.name]
	if !ok || c.value.tag == tagNil {
		return ok
	}
	f, ok := plainForm(v)
	return ok && (f.equal(c.value) || bytesAreText && (f.spells(c.value) || c.value.spells(f)))
}

// pairOf returns a hash of a name and a value in plain form. tagNil stands for any value. Equal values have equal hashes. A collision costs
// time, but changes no result. The hash is never stored, so it may change.
func pairOf(name string, v *headerValue) uint64 {
	h := hashString(fnvOffset, name)
	if v.tag != tagString && v.tag != tagBytes {
		h = (h ^ uint64(v.tag)) * fnvPrime
	}
	h = hashEnds(hashEnds(h, v.text), v.raw)
	h = (h ^ v.bits) * fnvPrime
	return (h ^ uint64(v.nsec)) * fnvPrime
}

// hashEnds is hashString, but of a long value it hashes only the first and the last 64 bytes.
func hashEnds[S string | []byte](h uint64, s S) uint64 {
	const end = 64
	if len(s) > 2*end {
		h = hashString(h, s[:end])
		s = s[len(s)-end:]
	}
	return hashString(h, s)
}

// noPair is where bindings are listed that match every message.
const noPair = 0

// headerIndex lists the bindings of a HeadersMatch exchange by pair. A binding that can match nothing is not in it.
type headerIndex struct {
	tree *btree.Tree[listed]
}

// listed are the bindings under one pair, by compareBinding. There is at least one.
type listed struct {
	pair     uint64
	bindings sortedList[*binding]
}

func newHeaderIndex() headerIndex {
	return headerIndex{btree.New(func(a, b listed) bool { return a.pair > b.pair })}
}

func (x headerIndex) under(pair uint64) sortedList[*binding] {
	l, _ := btree.Find(x.tree, listed{pair: pair})
	return l.bindings
}

func (x headerIndex) list(pair uint64, b *binding) {
	btree.ReplaceOrInsert(x.tree, listed{pair, withSorted(x.under(pair), b, compareBinding)})
}

// add lists b.
func (x headerIndex) add(b *binding) {
	c := &b.criteria
	switch {
	case c.any:
		for i := range c.list {
			x.list(c.list[i].pair, b)
		}
	case len(c.list) == 0:
		x.list(noPair, b)
	default:
		x.list(x.rarest(c.list), b)
	}
}

// rarest returns the pair with the fewest bindings. A pair that only requires a header to be present is the last choice, because more
// messages match it.
func (x headerIndex) rarest(list []criterion) (pair uint64) {
	least := -1
	for i := range list {
		n := lenSorted(x.under(list[i].pair))
		if list[i].value.tag == tagNil {
			n += MaxBindings
		}
		if least < 0 || n < least {
			pair = list[i].pair
			least = n
		}
	}
	return pair
}

// remove removes b from wherever it is listed.
func (x headerIndex) remove(b *binding) {
	x.unlist(noPair, b)
	for i := range b.criteria.list {
		x.unlist(b.criteria.list[i].pair, b)
	}
}

func (x headerIndex) unlist(pair uint64, b *binding) {
	switch left, was := withoutSorted(x.under(pair), b, compareBinding); {
	case !was:
	case len(left) == 0:
		btree.Delete(x.tree, listed{pair: pair})
	default:
		btree.ReplaceOrInsert(x.tree, listed{pair, left})
	}
}

// matchHeaders emits the target of every binding in x whose criteria the headers of w fulfil, for a hop of w.
func matchHeaders(w *walk, hop int, x headerIndex) {
	emitListed(w, hop, x, noPair)
	var buf [MaxHeaders]string
	for _, name := range sortedNames(buf[:0], w.headers) {
		emitListed(w, hop, x, pairOf(name, &headerValue{tag: tagNil}))
		if f, ok := plainForm(w.headers[name]); ok {
			emitListed(w, hop, x, pairOf(name, &f))
		}
	}
}

// emitListed emits the targets of those bindings under pair that match.
func emitListed(w *walk, hop int, x headerIndex, pair uint64) {
	for _, chunk := range x.under(pair) {
		for _, b := range chunk {
			if b.criteria.match(w.headers, pair, amqpprop.FromClient(w.content.Properties)) {
				w.emitTarget(hop, b.queue, b.Destination)
			}
		}
	}
}
