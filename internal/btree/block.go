package btree

import (
	"encoding/binary"
	"math"
	"math/bits"
	"slices"
	"unsafe"
)

const (
	maxColumns   = 8
	maxBlockRows = 128
	wordBytes    = 8
	// recentTexts is how many texts a block compares with a new one. That finds the few errors of an outage, and costs little where all
	// texts differ.
	recentTexts = 8
)

// Columns are the numbers of one element of a packed tree.
type Columns [maxColumns]uint64

// key is the columns by which rows are ordered. Those that a tree does not order by are 0.
type key struct{ first, second, third uint64 }

var maxKey = key{math.MaxUint64, math.MaxUint64, math.MaxUint64}

func (k key) less(o key) bool {
	if k.first != o.first {
		return k.first < o.first
	}
	return k.second < o.second || k.second == o.second && k.third < o.third
}

// block holds the rows of one range of keys. A column stores the difference from its base, in as few bytes as the block needs. So all rows
// have the same width, and a search decodes only the keys that it compares.
type block struct {
	from, to key // to is excluded, unless it is maxKey
	owner    *owner
	data     []byte // the rows, and a word of padding so that each column can be loaded as a word
	rows     int32
	peak     int32 // the most rows since it was encoded
	columns  uint8
	offsets  [maxColumns + 1]uint8 // of each column in a row; the width of a row follows the last
	bases    Columns

	// In a tree with texts, the last column is a position in texts, from 1. Unused texts stay until the block is encoded again.
	texts     []string
	textBytes int
}

func (b *block) len() int { return int(b.rows) }

func (b *block) width() int { return int(b.offsets[b.columns]) }

func (b *block) isLast() bool { return b.to == maxKey }

// masks has the largest number that fits into each count of bytes. Its length saves the check of the index.
var masks = [256]uint64{0, 1<<8 - 1, 1<<16 - 1, 1<<24 - 1, 1<<32 - 1, 1<<40 - 1, 1<<48 - 1, 1<<56 - 1, 1<<64 - 1}

// mask returns the largest difference that a column can store.
func (b *block) mask(column int) uint64 { return masks[b.offsets[column+1]-b.offsets[column]] }

func wordAt(data []byte, offset int) []byte {
	return data[offset : offset+wordBytes : offset+wordBytes]
}

// load returns a column of the row that begins at an offset.
func (b *block) load(offset, column int) uint64 {
	return b.bases[column] + binary.LittleEndian.Uint64(wordAt(b.data, offset+int(b.offsets[column])))&b.mask(column)
}

func (b *block) read(i int, row *Columns) {
	offset := i * b.width()
	for c := range row[:b.columns] {
		row[c] = b.load(offset, c)
	}
}

// readAll reads the rows from a position on. Going column by column makes it several times as fast as read.
func (b *block) readAll(from int, rows []Columns) {
	data, width := b.data, b.width()
	for c, base := range b.bases[:b.columns] {
		offset, mask := from*width+int(b.offsets[c]), b.mask(c)
		for i := range rows {
			rows[i][c] = base + binary.LittleEndian.Uint64(wordAt(data, offset))&mask
			offset += width
		}
	}
}

// search returns the position of the first row whose key is not less than that of row, and whether the two are equal.
func (b *block) search(row *Columns, keys int) (int, bool) {
	low, high, width := 0, b.len(), b.width()
	i := high / 2
	switch distance := row[0] - b.from.first; {
	case keys == 1 && distance < uint64(high):
		i = int(distance) // most keys are consecutive numbers
	case b.isLast():
		i = high - 1 // most rows are appended
	}
	for ; low < high; i = (low + high) / 2 {
		c, value := 0, b.load(i*width, 0)
		for value == row[c] {
			c++
			if c == keys {
				return i, true
			}
			value = b.load(i*width, c)
		}
		if value < row[c] {
			low = i + 1
		} else {
			high = i
		}
	}
	return low, false
}

func (b *block) fits(row *Columns) bool {
	for c := range int(b.columns) {
		if row[c]-b.bases[c] > b.mask(c) {
			return false
		}
	}
	return true
}

// write overwrites the row at a position with one that fits.
func (b *block) write(i int, row *Columns) {
	data := b.data[i*b.width():]
	next := wordAt(data, b.width())
	saved := binary.LittleEndian.Uint64(next) // each column is stored as a word, which overwrites what follows it
	for c, value := range row[:b.columns] {
		binary.LittleEndian.PutUint64(wordAt(data, int(b.offsets[c])), value-b.bases[c])
	}
	binary.LittleEndian.PutUint64(next, saved)
}

// open makes room for a row at a position.
func (b *block) open(i int) {
	width := b.width()
	size := len(b.data) + width
	if size > cap(b.data) {
		spare := size / 16
		if b.isLast() {
			spare = size
		}
		b.data = append(allocate(size+spare), b.data...)
	}
	b.data = b.data[:size]
	if i < b.len() {
		copy(b.data[(i+1)*width:], b.data[i*width:])
	}
	b.rows++
	b.peak = max(b.peak, b.rows)
}

// allocate returns an empty slice whose capacity is all that the allocator has set aside for that size.
func allocate(size int) []byte { return slices.Grow([]byte(nil), size) }

func (b *block) remove(i int) {
	b.data = append(b.data[:i*b.width()], b.data[(i+1)*b.width():]...)
	b.rows--
}

// encode replaces the rows of b. The last block has whole words, so that a small tree and one that grows at its end seldom encode.
func (b *block) encode(rows []Columns) {
	for c := range b.bases[:b.columns] {
		if b.isLast() {
			b.offsets[c+1] = b.offsets[c] + wordBytes
			continue
		}
		least, most := rows[0][c], rows[0][c]
		for i := range rows {
			least = min(least, rows[i][c])
			most = max(most, rows[i][c])
		}
		b.offsets[c+1] = b.offsets[c] + uint8(bits.Len64(most-least)+7)/8
		b.bases[c] = least - (b.mask(c)-(most-least))/2 // later rows find room on both sides; the base may wrap around
	}
	size := len(rows)*b.width() + wordBytes
	if cap(b.data) < size {
		b.data = allocate(size)
	}
	b.data = b.data[:size]
	b.rows = int32(len(rows))
	b.peak = b.rows
	for i := range rows {
		b.write(i, &rows[i])
	}
}

// withText returns texts with a text among them, and its position. That of the empty text is 0.
func withText(texts []string, text string) ([]string, uint64) {
	if text == "" {
		return texts, 0
	}
	for i := len(texts); i > max(0, len(texts)-recentTexts); i-- {
		other := texts[i-1]
		if other[len(other)-1] == text[len(text)-1] && other == text { // names mostly differ at their end
			return texts, uint64(i)
		}
	}
	return append(texts, text), uint64(len(texts) + 1)
}

// addText returns the position of a text.
func (b *block) addText(text string) uint64 {
	texts, position := withText(b.texts, text)
	if len(texts) > len(b.texts) {
		b.texts = texts
		b.textBytes += len(text)
	}
	return position
}

// textOf returns the text of a row that was read from b.
func (b *block) textOf(row *Columns) string {
	if len(b.texts) == 0 || row[b.columns-1] == 0 {
		return ""
	}
	return b.texts[row[b.columns-1]-1]
}

// memory returns the heap that b takes, without the bytes of its texts. The last block counts only what it holds, so that the size of a
// small tree follows its elements.
func (b *block) memory() int {
	const stringBytes = int(unsafe.Sizeof(""))
	if b.isLast() {
		return b.len()*b.width() + len(b.texts)*stringBytes
	}
	return int(unsafe.Sizeof(*b)) + int(ElementBytes[indexEntry]()) + cap(b.data) + cap(b.texts)*stringBytes
}
