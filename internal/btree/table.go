package btree

import (
	"slices"
	"sync/atomic"

	"github.com/google/btree"
)

// blockRows is the capacity of a block.
var blockRows = maxBlockRows

// ShrinkBlocks makes blocks so small that tests with a few elements split and merge them. No tree may be in use meanwhile.
func ShrinkBlocks() { blockRows = 4 }

// UseFullBlocks undoes ShrinkBlocks until restore is called. It is for tests that measure memory or allocations.
func UseFullBlocks() (restore func()) {
	before := blockRows
	blockRows = maxBlockRows
	return func() { blockRows = before }
}

// table holds the rows of a packed tree. It is not generic, so it is compiled once.
//
// The ranges of its blocks cover all keys without overlapping, and only the last block can be empty. Clones share blocks, and a table
// copies a block of another owner before it changes it.
type table struct {
	Layout
	index any // see indexOf
	owner *owner
	bytes int
	// recent is a block of the index, and saves the search for a key near the last one. It is atomic because readers set it too.
	recent atomic.Pointer[block]
}

// owner is not empty, so that each has its own address.
type owner struct{ _ byte }

type indexEntry struct {
	from  key
	block *block
}

// indexOf returns the blocks of t. With that type in a field, each importer would compile the methods of the index again.
func indexOf(t *table) *btree.BTreeG[indexEntry] {
	index, _ := t.index.(*btree.BTreeG[indexEntry])
	return index
}

func newTable(layout Layout) *table {
	byKey := func(a, b indexEntry) bool { return a.from.less(b.from) }
	t := &table{Layout: layout, owner: new(owner), index: btree.NewWithFreeListG(degree, byKey, btree.NewFreeListG[indexEntry](0))}
	t.store(&block{to: maxKey}, nil, nil)
	return t
}

func (t *table) clone() *table {
	t.owner = new(owner)
	c := &table{Layout: t.Layout, owner: new(owner), index: indexOf(t).Clone(), bytes: t.bytes}
	c.recent.Store(t.recent.Load())
	return c
}

func (t *table) memoryOf(b *block) int {
	if t.Text == OwnText {
		return b.memory() + b.textBytes
	}
	return b.memory()
}

// blockFor returns the block whose range has a key.
func (t *table) blockFor(k key) *block {
	b := t.recent.Load()
	if !k.less(b.from) && k.less(b.to) {
		return b
	}
	indexOf(t).DescendLessOrEqual(indexEntry{from: k}, func(e indexEntry) bool {
		b = e.block
		return false
	})
	t.recent.Store(b)
	return b
}

// before returns the block that precedes b, or nil.
func (t *table) before(b *block) (previous *block) {
	indexOf(t).DescendLessOrEqual(indexEntry{from: b.from}, func(e indexEntry) bool {
		if e.from != b.from {
			previous = e.block
		}
		return previous == nil
	})
	return previous
}

// find returns the place of the row with the key of row, and whether it is there.
func (t *table) find(row *Columns) (b *block, i int, found bool) {
	b = t.blockFor(t.keyOf(row))
	i, found = b.search(row, t.Keys)
	return b, i, found
}

// first returns the place of the first row. Like last, it needs a table that is not empty.
func (t *table) first() (*block, int) {
	e, _ := indexOf(t).Min()
	return e.block, 0
}

func (t *table) last() (*block, int) {
	b := t.blockFor(maxKey)
	if b.len() == 0 {
		b = t.before(b)
	}
	return b, b.len() - 1
}

// ascend yields the places from that of row on.
func (t *table) ascend(row *Columns, yield func(*block, int) bool) {
	for b, i, _ := t.find(row); ; b = t.blockFor(b.to) {
		for ; i < b.len(); i++ {
			if !yield(b, i) {
				return
			}
		}
		if b.isLast() {
			return
		}
		i = 0
	}
}

// descend yields the places from that of row back to the first.
func (t *table) descend(row *Columns, yield func(*block, int) bool) {
	b, i, found := t.find(row)
	if !found {
		i--
	}
	for {
		for ; i >= 0; i-- {
			if !yield(b, i) {
				return
			}
		}
		b = t.before(b)
		if b == nil {
			return
		}
		i = b.len() - 1
	}
}

// link puts b into the index, in place of a block that begins at the same key.
func (t *table) link(b *block) {
	if had, ok := indexOf(t).ReplaceOrInsert(indexEntry{b.from, b}); ok {
		t.bytes -= t.memoryOf(had.block)
	}
	t.bytes += t.memoryOf(b)
	t.recent.Store(b)
}

// unlink removes b from the index. The caller must then link a block that covers its range.
func (t *table) unlink(b *block) {
	indexOf(t).Delete(indexEntry{from: b.from})
	t.bytes -= t.memoryOf(b)
}

// writable returns b if t owns it, and otherwise a copy that has taken its place.
func (t *table) writable(b *block) *block {
	if b.owner == t.owner {
		return b
	}
	c := *b
	c.owner = t.owner
	c.data = slices.Clone(b.data)
	c.texts = slices.Clone(b.texts)
	t.link(&c)
	return &c
}

// store fills a new block, which has its range, and links it.
func (t *table) store(b *block, rows []Columns, texts []string) {
	b.owner = t.owner
	b.columns = uint8(t.Columns)
	if t.Text != NoText {
		b.columns++
		var room [maxBlockRows + 1]string
		distinct := room[:0]
		for i := range rows {
			distinct, rows[i][t.Columns] = withText(distinct, texts[i])
		}
		b.texts = append(b.texts, distinct...)
		for _, text := range distinct {
			b.textBytes += len(text)
		}
	}
	b.encode(rows)
	t.link(b)
}

// decoded holds rows while they pass from old blocks to new ones.
type decoded struct {
	rows  [maxBlockRows + 1]Columns
	texts [maxBlockRows + 1]string
	n     int
}

func (d *decoded) add(b *block, from, to int) {
	b.readAll(from, d.rows[d.n:d.n+to-from])
	for range to - from {
		d.texts[d.n] = b.textOf(&d.rows[d.n])
		d.n++
	}
}

// put stores a row at the place that find has returned.
func (t *table) put(b *block, i int, found bool, row *Columns, text string) {
	b = t.writable(b)
	before := t.memoryOf(b)
	if t.Text != NoText {
		row[t.Columns] = b.addText(text)
	}
	hasRoom := found || b.len() < blockRows
	inPlace := hasRoom && (b.isLast() || b.fits(row)) && len(b.texts) <= b.len()*3/2+recentTexts
	if inPlace {
		if !found {
			b.open(i)
		}
		b.write(i, row)
	}
	t.bytes += t.memoryOf(b) - before
	if !inPlace {
		t.encodeWith(b, i, found, row, text)
	}
}

// encodeWith is put by replacing b, which t owns, with one or two new blocks.
func (t *table) encodeWith(b *block, i int, found bool, row *Columns, text string) {
	var d decoded
	d.add(b, 0, i)
	d.rows[i] = *row
	d.texts[i] = text
	d.n++
	if found {
		i++
	}
	d.add(b, i, b.len())

	upper := &block{from: b.from, to: b.to}
	if b.isLast() {
		upper.data = b.data
		upper.texts = slices.Delete(b.texts, 0, len(b.texts))
	}
	split := 0
	if d.n > blockRows {
		split = d.n / 2
		if b.isLast() && i == b.len() {
			split = i - 1 // ascending keys leave full blocks behind; splitting at i could end a range at maxKey
		}
		upper.from = t.keyOf(&d.rows[split])
		t.store(&block{from: b.from, to: upper.from}, d.rows[:split], d.texts[:split])
	}
	t.store(upper, d.rows[split:d.n], d.texts[split:d.n])
}

// idleBytes is how much memory for rows an empty table keeps.
const idleBytes = 2 << 10

// remove removes the row at a place.
func (t *table) remove(b *block, i int) {
	b = t.writable(b)
	before := t.memoryOf(b)
	b.remove(i)
	if b.len() == 0 {
		b.texts = slices.Delete(b.texts, 0, len(b.texts))
		b.textBytes = 0
	}
	t.bytes += t.memoryOf(b) - before
	switch {
	case b.isLast():
	case b.len() == 0:
		next := t.writable(t.blockFor(b.to))
		t.unlink(next)
		next.from = b.from
		t.link(next)
	case b.rows <= b.peak/2 && b.from != key{}: // the first block is usually about to be emptied
		t.shrink(b)
	}
	if only := t.recent.Load(); indexOf(t).Len() == 1 && only.len() == 0 && cap(only.data) > idleBytes {
		t.store(&block{to: maxKey}, nil, nil)
	}
}

// shrink frees the memory of the rows that have left b, which is neither the first block nor the last. It merges b with small neighbours.
func (t *table) shrink(b *block) {
	var d decoded
	most := blockRows * 3 / 4
	previous, next := t.before(b), t.blockFor(b.to)
	merged := &block{from: b.from, to: b.to}
	if previous.len()+b.len() <= most {
		d.add(previous, 0, previous.len())
		merged.from = previous.from
		t.unlink(b)
	}
	d.add(b, 0, b.len())
	if d.n+next.len() <= most && !next.isLast() {
		d.add(next, 0, next.len())
		merged.to = next.to
		t.unlink(next)
	}
	t.store(merged, d.rows[:d.n], d.texts[:d.n])
}
