package machine

import (
	"encoding/binary"

	"github.com/boursemq/bourse/internal/btree"
	"github.com/boursemq/bourse/internal/invariant"
	"github.com/boursemq/bourse/internal/machine/trees"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/wire"
)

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

// The lengths above are bytes.
const _ = uint8(model.MaxNoteBytes)

func (x lastError) text() string {
	var middle [8 * middleWords]byte
	for i, word := range x.middle {
		binary.LittleEndian.PutUint64(middle[8*i:], word)
	}
	return x.similar[:x.prefixBytes] + string(middle[:x.middleBytes]) + x.similar[len(x.similar)-int(x.suffixBytes):]
}

// noteError records why the delivery of e has just failed. A failure without a text removes the previous error, which would otherwise be
// mistaken for its reason.
func (q *Queue) noteError(e *Entry, text string) {
	q.noteCutShort(e, text)
	if text == "" || !q.rules.keepsLastErrors() {
		q.forgetError(e)
		return
	}
	q.putError(q.number(*e), model.ClipNote(text))
}

func (q *Queue) putError(number uint64, text string) {
	trees.Make(&q.lastErrors, newLastErrors)
	similar := ""
	btree.DescendLessOrEqual(q.lastErrors, lastError{number: number - 1}, func(previous lastError) bool {
		similar = previous.similar
		return false
	})
	btree.ReplaceOrInsert(q.lastErrors, newLastError(number, text, similar))
}

// forgetError removes the last error of e. It must precede dropOptional, after which the number of e is unknown.
func (q *Queue) forgetError(e *Entry) {
	if e.Failures > 0 && q.lastErrors != nil {
		btree.Delete(q.lastErrors, lastError{number: q.number(*e)})
	}
}

// lastError returns the last error of e, or "".
func (q *Queue) lastError(e *Entry) string {
	if e.Failures == 0 {
		return ""
	}
	x, _ := btree.Get(q.lastErrors, lastError{number: q.number(*e)})
	return x.text()
}

func (x lastError) appendTo(dst []byte) []byte {
	return wire.AppendString(wire.AppendUvarint(dst, x.number), x.text())
}

func (q *Queue) decodeErrors(r *wire.Reader, source *btree.Tree[lastError]) {
	last := uint64(0)
	for range r.Count(3) {
		number, text := r.Uvarint(), r.String()
		if number <= last || text == "" || len(text) > model.MaxNoteBytes {
			r.Fail()
			return
		}
		if x, ok := btree.Get(source, lastError{number: number}); ok && x.text() == text {
			trees.Restore(&q.lastErrors, newLastErrors, source, x)
		} else {
			q.putError(number, text)
		}
		last = number
	}
}

// checkErrors tests invariant 20 of a queue. found is how many of its messages have a last error.
func (q *Queue) checkErrors(found int) {
	invariant.Check(found == btree.Len(q.lastErrors), "queue 20: %d last errors, %d messages have one", btree.Len(q.lastErrors), found)
}
