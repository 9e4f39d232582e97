package route

import (
	"math/bits"
	"slices"
	"strings"

	"github.com/boursemq/bourse/internal/btree"
)

// This file matches routing keys against the patterns of a topic exchange.
//
// The patterns are in a trie of words, in which each edge is a literal word, * or #. The trie is immutable. A change copies the path to its
// node and shares the rest, so readers need no lock.
//
// Matching walks the trie, and not the key. For each node it computes the set of places in the key at which the node can be reached, where
// place i means that i words are used up. A literal edge advances a place by one if the key has that word there, * advances any place by
// one, and # reaches every place from the lowest on. So each node is visited once per key, whatever combination of # led there, and the
// cost is at most the reachable nodes times the words of the key. Trying every length for every # would be exponential: 127 words against
// #.a.#.a.#.a would already take millions of steps.

// topicNode is a node of the trie. It never changes once a table refers to it.
type topicNode struct {
	words   wordEdges
	star    *topicNode // edge *
	hash    *topicNode // edge #
	targets *targets   // of the patterns that end here; nil if none does
}

func (n *topicNode) empty() bool {
	return n.star == nil && n.hash == nil && n.targets == nil && n.words.len() == 0
}

// with returns a trie in which the pattern also leads to the target of b. n may be nil.
func (n *topicNode) with(pattern string, b *binding) *topicNode {
	return n.change(pattern, pattern != "", func(ts *targets) *targets { return ts.with(b) })
}

// without returns a trie in which the pattern does not lead to the target of b, or nil if
// it would be empty.
func (n *topicNode) without(pattern string, b *binding) *topicNode {
	return n.change(pattern, pattern != "", func(ts *targets) *targets { return ts.without(b) })
}

// change returns a copy of n in which change has been applied to the targets at the end of pattern. more says whether a word is left,
// because one empty word and no word are both "".
func (n *topicNode) change(pattern string, more bool, change func(*targets) *targets) *topicNode {
	var c topicNode
	if n != nil {
		c = *n
	}
	if !more {
		c.targets = change(c.targets)
	} else {
		word, rest, more := strings.Cut(pattern, ".")
		switch word {
		case "*":
			c.star = c.star.change(rest, more, change)
		case "#":
			c.hash = c.hash.change(rest, more, change)
		default:
			c.words = c.words.set(word, c.words.get(word).change(rest, more, change))
		}
	}
	if c.empty() {
		return nil
	}
	return &c
}

// wordEdges are the literal edges of a node, as a persistent map. Most nodes have one edge, and use a sorted slice. A few have very many,
// such as one per customer, and use a copy-on-write tree.
type wordEdges struct {
	few  []wordEdge // in byte order
	many *btree.Tree[wordEdge]
}

type wordEdge struct {
	word string
	node *topicNode
}

const maxFewEdges = 32

func afterWordEdge(a, b wordEdge) bool { return a.word > b.word }

func (e *wordEdges) len() int {
	if e.many != nil {
		return btree.Len(e.many)
	}
	return len(e.few)
}

// get returns the node that the word leads to, or nil.
func (e *wordEdges) get(word string) *topicNode {
	if e.many != nil {
		edge, _ := btree.Find(e.many, wordEdge{word: word})
		return edge.node
	}
	if i, ok := e.find(word); ok {
		return e.few[i].node
	}
	return nil
}

// find is slices.BinarySearchFunc without its call per step.
func (e *wordEdges) find(word string) (int, bool) {
	lo, hi := 0, len(e.few)
	for lo < hi {
		mid := (lo + hi) / 2
		if e.few[mid].word < word {
			lo = mid + 1
		} else {
			hi = mid
		}
	}
	return lo, lo < len(e.few) && e.few[lo].word == word
}

// set returns edges in which the word leads to node, or nowhere if node is nil.
func (e wordEdges) set(word string, node *topicNode) wordEdges {
	if e.many != nil {
		tree := btree.Clone(e.many)
		if node == nil {
			btree.Delete(tree, wordEdge{word: word})
		} else {
			btree.ReplaceOrInsert(tree, wordEdge{word: word, node: node})
		}
		return wordEdges{many: tree}
	}
	i, found := e.find(word)
	switch {
	case node == nil && !found:
		return e
	case node == nil:
		return wordEdges{few: slices.Delete(slices.Clone(e.few), i, i+1)}
	case found:
		few := slices.Clone(e.few)
		few[i].node = node
		return wordEdges{few: few}
	case len(e.few) < maxFewEdges:
		return wordEdges{few: inserted(e.few, i, wordEdge{word, node})}
	}
	tree := btree.New(afterWordEdge)
	for _, edge := range e.few {
		btree.ReplaceOrInsert(tree, edge)
	}
	btree.ReplaceOrInsert(tree, wordEdge{word: word, node: node})
	return wordEdges{many: tree}
}

// maxWords is the number of words in a key of nothing but dots.
const maxWords = MaxNameBytes + 1

// places is a set of places in a key, 0 to maxWords.
type places [maxWords/64 + 1]uint64

func (p *places) add(i int)      { p[i/64] |= 1 << (i % 64) }
func (p *places) remove(i int)   { p[i/64] &^= 1 << (i % 64) }
func (p *places) has(i int) bool { return p[i/64]&(1<<(i%64)) != 0 }

// addRange adds from to last, both included.
func (p *places) addRange(from, last int) {
	for w := from / 64; w <= last/64; w++ {
		m := ^uint64(0)
		if w == from/64 {
			m <<= from % 64
		}
		if w == last/64 {
			m &= ^uint64(0) >> (63 - last%64)
		}
		p[w] |= m
	}
}

// next returns the lowest place that is at least i, or maxWords+1.
func (p *places) next(i int) int {
	for w := i / 64; w < len(p); w++ {
		m := p[w]
		if w == i/64 {
			m &= ^uint64(0) << (i % 64)
		}
		if m != 0 {
			return w*64 + bits.TrailingZeros64(m)
		}
	}
	return maxWords + 1
}

// up returns the set with every place one higher, up to last.
func (p *places) up(last int) places {
	var out places
	carry := uint64(0)
	for w := 0; w <= last/64; w++ {
		out[w] = p[w]<<1 | carry
		carry = p[w] >> 63
	}
	out[last/64] &= ^uint64(0) >> (63 - last%64)
	return out
}

// topicMatch is the match of one key at one exchange. It lives on the stack. The walk is passed as an argument and is not a field, or it
// would move to the heap.
type topicMatch struct {
	hop int // the exchange, in the walk
	key string
	n   int // words of key
	// start is where each word starts. A key has at most 255 bytes, so a byte is enough.
	start [maxWords]uint8
	// same links each word to the next equal word, or holds 0 if there is none. It is needed only after a #, and is built on demand.
	same      [maxWords]uint8
	sameBuilt bool
}

// matchTopic emits the targets of every pattern in trie that key matches, for a hop of w. A
// target with several such patterns is emitted several times.
func matchTopic(w *walk, hop int, trie *topicNode, key string) {
	if trie == nil {
		return
	}
	m := topicMatch{hop: hop, key: key}
	if key != "" { // no words at all, rather than an empty one
		m.n = 1
		for i := range len(key) {
			if key[i] == '.' {
				m.start[m.n] = uint8(i + 1)
				m.n++
			}
		}
	}
	m.visit(w, trie, 0)
}

func (m *topicMatch) word(i int) string {
	if i+1 < m.n {
		return m.key[m.start[i] : m.start[i+1]-1]
	}
	return m.key[m.start[i]:]
}

// visit is visitAll for a node that is reached at only one place, as all nodes are until a # is passed.
func (m *topicMatch) visit(w *walk, n *topicNode, i int) {
	if n.hash != nil {
		m.visitHash(w, n.hash, i)
	}
	if i == m.n {
		w.emit(m.hop, n.targets)
		return
	}
	if next := n.words.get(m.word(i)); next != nil {
		m.visit(w, next, i+1)
	}
	if n.star != nil {
		m.visit(w, n.star, i+1)
	}
}

// visitHash visits the node after a # whose lowest place is i.
func (m *topicMatch) visitHash(w *walk, n *topicNode, i int) {
	var at places
	at.addRange(i, m.n)
	m.visitAll(w, n, at)
}

// visitAll continues from n, which is reached at exactly the places in at.
func (m *topicMatch) visitAll(w *walk, n *topicNode, at places) {
	lowest := at.next(0)
	if n.hash != nil {
		m.visitHash(w, n.hash, lowest)
	}
	if at.has(m.n) {
		w.emit(m.hop, n.targets)
	}
	if lowest == m.n {
		return
	}
	if n.star != nil {
		m.visitAll(w, n.star, at.up(m.n))
	}
	if n.words.len() > 0 {
		m.visitWords(w, n, at)
	}
}

// visitWords follows the literal edges of n. It handles each distinct word once, with all the places at which it occurs.
func (m *topicMatch) visitWords(w *walk, n *topicNode, at places) {
	m.buildSame()
	for i := at.next(0); i < m.n; i = at.next(i + 1) {
		next := n.words.get(m.word(i))
		var up places
		up.add(i + 1)
		for j := int(m.same[i]); j != 0; j = int(m.same[j]) {
			if at.has(j) {
				at.remove(j)
				up.add(j + 1)
			}
		}
		if next != nil {
			m.visitAll(w, next, up)
		}
	}
}

func (m *topicMatch) buildSame() {
	if m.sameBuilt {
		return
	}
	m.sameBuilt = true
	for i := range m.n {
		for j := i + 1; j < m.n; j++ {
			if m.word(i) == m.word(j) {
				m.same[i] = uint8(j)
				break
			}
		}
	}
}
