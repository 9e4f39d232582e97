package btree

// Layout describes the rows of a packed tree.
type Layout struct {
	Keys    int // how many of the first columns order the elements: 1 to 3
	Columns int // how many are used; a text takes one more
	Text    TextKind
}

// TextKind says whether the elements of a packed tree have a string, and whether Bytes counts its content.
type TextKind uint8

const (
	NoText     TextKind = iota
	OwnText             // neighbours with equal strings share one, which counts once
	SharedText          // the strings belong to something else
)

func (l *Layout) keyOf(row *Columns) key {
	k := key{first: row[0]}
	if l.Keys > 1 {
		k.second = row[1]
	}
	if l.Keys > 2 {
		k.third = row[2]
	}
	return k
}

// packing converts between elements and rows.
type packing[T any] struct {
	pack   func(T) (Columns, string)
	unpack func(Columns, string) T
}

// PackedMaker returns a function that makes empty packed trees. Such a tree takes only the bytes in which neighbouring elements differ, and
// appends without a search. unpack must undo pack.
func PackedMaker[T any](layout Layout, pack func(T) (Columns, string), unpack func(Columns, string) T) func() *Tree[T] {
	after := func(a, b T) bool {
		rowA, _ := pack(a)
		rowB, _ := pack(b)
		return layout.keyOf(&rowB).less(layout.keyOf(&rowA))
	}
	return func() *Tree[T] {
		b := &body[T]{tree: Tree[T]{after: after}, table: newTable(layout), packing: packing[T]{pack, unpack}}
		return &b.tree
	}
}

// at returns the element at a place.
func (b *body[T]) at(in *block, i int) T {
	var row Columns
	in.read(i, &row)
	return b.unpack(row, in.textOf(&row))
}

func (b *body[T]) findPacked(x T) (in *block, i int, found bool) {
	row, _ := b.pack(x)
	return b.table.find(&row)
}

func (b *body[T]) putPacked(x T) (had T, was bool) {
	row, text := b.pack(x)
	in, i, was := b.table.find(&row)
	if was {
		had = b.at(in, i)
	}
	b.table.put(in, i, was, &row, text)
	return had, was
}

// takePacked removes the element at a place, and returns it.
func (b *body[T]) takePacked(in *block, i int) T {
	had := b.at(in, i)
	b.table.remove(in, i)
	return had
}
