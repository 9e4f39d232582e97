package status

import (
	"encoding/binary"

	"github.com/boursemq/bourse/internal/btree"
	"github.com/boursemq/bourse/internal/machine/trees"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/wire"
)

// LastErrors has the error of the latest failed delivery of each message, by number. The zero value is empty.
type LastErrors struct{ all *btree.Tree[lastError] }

// lastError is why the latest failed delivery of a message failed. Errors are in a tree of their own, which is searched only for messages
// with failures. Other messages pay neither memory nor time for them.
//
// In an outage a whole backlog fails with errors that differ only in an ID or an address. So an error is stored as the beginning and the
// end of a similar one, whose string the tree shares, with a few bytes between them. That choice is not part of the state.
type lastError struct {
	number                                uint64 // of the message
	similar                               string
	prefixBytes, suffixBytes, middleBytes uint8
	middle                                [middleWords]uint64 // the bytes in little-endian order
}

const middleWords = 5

// newLastError returns the error with a text of 1 to MaxNoteBytes. It refers to similar if the two have enough in common.
func newLastError(number uint64, text, similar string) lastError {
	if text == similar {
		return lastError{number: number, similar: similar, prefixBytes: uint8(len(text))}
	}
	prefix, suffix, shorter := 0, 0, min(len(text), len(similar))
	for prefix < shorter && text[prefix] == similar[prefix] {
		prefix++
	}
	for prefix+suffix < shorter && text[len(text)-1-suffix] == similar[len(similar)-1-suffix] {
		suffix++
	}
	middle := text[prefix : len(text)-suffix]
	if len(middle) > min(8*middleWords, len(text)*2/3) {
		return newLastError(number, text, text)
	}
	x := lastError{number: number, similar: similar, prefixBytes: uint8(prefix), suffixBytes: uint8(suffix), middleBytes: uint8(len(middle))}
	for i := range len(middle) {
		x.middle[i/8] |= uint64(middle[i]) << (i % 8 * 8)
	}
	return x
}

var (
	newLastErrors = btree.PackedMaker(btree.Layout{Keys: 1, Columns: 7, Text: btree.OwnText}, lastError.pack, unpackLastError)
)

// The lengths above are bytes.
const _ = uint8(model.MaxNoteBytes)

func (x lastError) text() string {
	var middle [8 * middleWords]byte
	for i, word := range x.middle {
		binary.LittleEndian.PutUint64(middle[8*i:], word)
	}
	return x.similar[:x.prefixBytes] + string(middle[:x.middleBytes]) + x.similar[len(x.similar)-int(x.suffixBytes):]
}

// Put stores an error of 1 to MaxNoteBytes.
func (t *LastErrors) Put(number uint64, text string) {
	trees.Make(&t.all, newLastErrors)
	similar := ""
	btree.DescendLessOrEqual(t.all, lastError{number: number - 1}, func(previous lastError) bool {
		similar = previous.similar
		return false
	})
	btree.ReplaceOrInsert(t.all, newLastError(number, text, similar))
}

// Len returns the number of errors.
func (t *LastErrors) Len() int { return btree.Len(t.all) }

// Memory returns the memory that they take.
func (t *LastErrors) Memory() int64 { return btree.Bytes(t.all) }

// View returns a copy that later changes do not affect.
func (t *LastErrors) View() LastErrors { return LastErrors{btree.Clone(t.all)} }

// Of returns the error of a message, or "".
func (t *LastErrors) Of(number uint64) string {
	x, _ := btree.Get(t.all, lastError{number: number})
	return x.text()
}

// Has reports whether a message has an error.
func (t *LastErrors) Has(number uint64) bool { return btree.Has(t.all, lastError{number: number}) }

// Drop removes the error of a message. t must not be empty.
func (t *LastErrors) Drop(number uint64) { btree.Delete(t.all, lastError{number: number}) }

// Write appends the count, and then number and text of each. room is as for trees.Write.
func (t *LastErrors) Write(buf *[]byte, room func() bool) {
	trees.Write(t.all, buf, room, lastError.appendTo)
}

func (x lastError) appendTo(dst []byte) []byte {
	return wire.AppendString(wire.AppendUvarint(dst, x.number), x.text())
}

// Decode reads what Write wrote. source is the view that has written it, or empty; t then shares its memory.
func (t *LastErrors) Decode(r *wire.Reader, source LastErrors) {
	last := uint64(0)
	for range r.Count(3) {
		number, text := r.Uvarint(), r.String()
		if number <= last || text == "" || len(text) > model.MaxNoteBytes {
			r.Fail()
			return
		}
		if x, ok := btree.Get(source.all, lastError{number: number}); ok && x.text() == text {
			trees.Restore(&t.all, newLastErrors, source.all, x)
		} else {
			t.Put(number, text)
		}
		last = number
	}
}

func (x lastError) pack() (btree.Columns, string) {
	c := btree.Columns{x.number, uint64(x.middleBytes) | uint64(x.prefixBytes)<<8 | uint64(x.suffixBytes)<<16}
	copy(c[2:], x.middle[:])
	return c, x.similar
}

func unpackLastError(c btree.Columns, similar string) lastError {
	x := lastError{number: c[0], similar: similar, middleBytes: uint8(c[1]), prefixBytes: uint8(c[1] >> 8), suffixBytes: uint8(c[1] >> 16)}
	copy(x.middle[:], c[2:])
	return x
}
