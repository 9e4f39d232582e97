package model

import (
	"encoding/binary"
	"strings"
	"unsafe"

	"github.com/boursemq/bourse/internal/logapi"
	"github.com/boursemq/bourse/internal/wire"
)

// A value is a result, a progress, a signal, or the value of a step. A long one stays in the command that has brought it. A machine keeps
// a handle in its place, and a pin that says where the log has it. A handle is derived from the content, so it is the same in every log,
// and values can be compared without a read.

// Logs depend on these values.
const (
	MaxLargeValueBytes = 1 << 20 // under machine.RulesTaggedState
	// MaxInlineBytes is the length up to which a value stays in memory, where a handle and a pin would save little.
	MaxInlineBytes = 255
)

// A handle is handleMark, 4 bytes for the length of the value, and its IDKey. No UTF-8 begins like that, and it is a valid Progress.
const (
	handleMark  = "\x00\x01\xff\xfe"
	handleBytes = 24
)

// HandleOf returns the handle of a value.
func HandleOf(value string) string {
	handle := binary.LittleEndian.AppendUint32([]byte(handleMark), uint32(len(value)))
	return string(KeyOf(unsafe.Slice(unsafe.StringData(value), len(value))).AppendTo(handle))
}

// IsHandle reports whether s has the form of a handle. A result or a progress is any bytes, so it is one only if it has a pin.
func IsHandle(s string) bool {
	return len(s) == handleBytes && strings.HasPrefix(s, handleMark) && littleEndian(s[4:8]) <= MaxLargeValueBytes
}

// ValueBytes returns the length of a value, or of the value of a handle.
func ValueBytes(s string) int {
	if IsHandle(s) {
		return int(littleEndian(s[4:8]))
	}
	return len(s)
}

// EqualValues compares two values, each of which may be a handle.
func EqualValues(a, b string) bool {
	if IsHandle(a) == IsHandle(b) {
		return a == b
	}
	if IsHandle(b) {
		a, b = b, a
	}
	return ValueBytes(a) == len(b) && a == HandleOf(b)
}

// Span is a part of a command in a log. Each Span in the state of a machine holds one reference to its command.
type Span struct {
	Ref          logapi.Ref // 0: none
	Offset, Size uint32
}

// AppendTo appends the fields in order, or only a Ref of 0.
func (s Span) AppendTo(dst []byte) []byte {
	dst = wire.AppendUvarint(dst, uint64(s.Ref))
	if s.Ref == 0 {
		return dst
	}
	return wire.AppendUvarint(wire.AppendUvarint(dst, uint64(s.Offset)), uint64(s.Size))
}

// DecodeSpan reads what Span.AppendTo wrote.
func DecodeSpan(r *wire.Reader) Span {
	ref := logapi.Ref(r.Uvarint())
	if ref == 0 {
		return Span{}
	}
	return Span{Ref: ref, Offset: DecodeUint32(r), Size: DecodeUint32(r)}
}

// PinKey tells apart the handles of one job.
type PinKey uint64

// PinKeyOf returns the key of a handle.
func PinKeyOf(handle string) PinKey { return PinKey(littleEndian(handle[8:16])) }

// Pins says where the log has some values: for each its PinKey in 8 bytes, and its Span.
type Pins string

func readerOf[S ~string](s S) wire.Reader {
	return wire.NewReader(unsafe.Slice(unsafe.StringData(string(s)), len(s)))
}

// All yields the pins.
func (p Pins) All(yield func(PinKey, Span) bool) {
	for r := readerOf(p); r.Len() > 0; {
		key, span := PinKey(r.Uint64()), DecodeSpan(&r)
		if r.Err() != nil || !yield(key, span) {
			return
		}
	}
}

// Find returns the place of the value for which s stands. It returns false if s is no handle, or has no pin.
func (p Pins) Find(s string) (Span, bool) {
	if IsHandle(s) {
		for key, span := range p.All {
			if key == PinKeyOf(s) {
				return span, true
			}
		}
	}
	return Span{}, false
}

// With returns p and the pin of a handle.
func (p Pins) With(handle string, span Span) Pins {
	return p + Pins(span.AppendTo(wire.AppendUint64(nil, uint64(PinKeyOf(handle)))))
}

// Change returns p with the ref that change returns for each pin. The ref 0 removes a pin.
func (p Pins) Change(change func(PinKey, Span) logapi.Ref) Pins {
	changed := make([]byte, 0, len(p))
	for key, span := range p.All {
		span.Ref = change(key, span)
		if span.Ref != 0 {
			changed = span.AppendTo(wire.AppendUint64(changed, uint64(key)))
		}
	}
	return Pins(changed)
}

// Spans yields the place of each value.
func (p Pins) Spans(yield func(Span) bool) {
	p.All(func(_ PinKey, span Span) bool { return yield(span) })
}

// Moved is Change by ref.
func (p Pins) Moved(to func(logapi.Ref) logapi.Ref) Pins {
	return p.Change(func(_ PinKey, span Span) logapi.Ref { return to(span.Ref) })
}

// Valid reports whether p is a whole list.
func (p Pins) Valid() bool { return p == p.Moved(sameRef) }

func sameRef(ref logapi.Ref) logapi.Ref { return ref }
