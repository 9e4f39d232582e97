package route

import (
	"bytes"
	"maps"
	"math"
	"slices"
	"strconv"
	"time"

	"github.com/boursemq/bourse/internal/errtext"
	"github.com/boursemq/bourse/internal/invariant"
	"github.com/boursemq/bourse/internal/wire"
)

// This file has the types of header values, their encoding and their comparison.

// sortedNames appends the names of h to buf in byte order. This file iterates over maps only through it, so that map order never shows.
func sortedNames(buf []string, h map[string]any) []string {
	buf = slices.AppendSeq(buf, maps.Keys(h))
	slices.Sort(buf)
	return buf
}

// The encoding of headers:
//
//	nothing                                          if there are none
//	version 1 | count | count times: name, tag, value    else, names in strictly rising byte order
//
// Equal headers have equal encodings. Numbers lose their Go type: integers come back as
// int64, or uint64 above its range; floats as float64. Times keep the instant and lose
// zone and monotonic reading: they come back in UTC.
const headersVersion = 1

// Tags of header values. They are a format: never renumber.
const (
	tagNil    = 0 // criteria only; no value
	tagFalse  = 1 // no value
	tagTrue   = 2 // no value
	tagInt    = 3 // varint
	tagUint   = 4 // uvarint, above the range of int64
	tagFloat  = 5 // eight bytes
	tagString = 6 // length and bytes
	tagBytes  = 7 // length and bytes
	tagTime   = 8 // varint Unix seconds, uvarint nanoseconds
)

// headerValue is a header value in a canonical form, in which equal values have equal fields. Numbers of any type that are integers become
// tagInt or tagUint, and only the rest is tagFloat. So 1 equals 1.0, and 1<<53+1 does not equal any float.
type headerValue struct {
	tag  byte
	nsec int32
	bits uint64 // of the number, or seconds of a time
	text string
	raw  []byte
}

// encodeForm returns the form of v for encoding, which is like plainForm except that a float stays a float. It returns false if headers
// cannot have the type of v.
func encodeForm(v any) (headerValue, bool) {
	switch v := v.(type) {
	case nil:
		return headerValue{tag: tagNil}, true
	case bool:
		if v {
			return headerValue{tag: tagTrue}, true
		}
		return headerValue{tag: tagFalse}, true
	case string:
		return headerValue{tag: tagString, text: v}, true
	case int:
		return intForm(int64(v)), true
	case int8:
		return intForm(int64(v)), true
	case int16:
		return intForm(int64(v)), true
	case int32:
		return intForm(int64(v)), true
	case int64:
		return intForm(v), true
	case uint:
		return uintForm(uint64(v)), true
	case uint8:
		return uintForm(uint64(v)), true
	case uint16:
		return uintForm(uint64(v)), true
	case uint32:
		return uintForm(uint64(v)), true
	case uint64:
		return uintForm(v), true
	case float32:
		return headerValue{tag: tagFloat, bits: math.Float64bits(float64(v))}, true
	case float64:
		return headerValue{tag: tagFloat, bits: math.Float64bits(v)}, true
	case []byte:
		return headerValue{tag: tagBytes, raw: v}, true
	case time.Time:
		return headerValue{tag: tagTime, bits: uint64(v.Unix()), nsec: int32(v.Nanosecond())}, true
	}
	return headerValue{}, false
}

func intForm(v int64) headerValue { return headerValue{tag: tagInt, bits: uint64(v)} }

func uintForm(v uint64) headerValue {
	if v <= math.MaxInt64 {
		return headerValue{tag: tagInt, bits: v}
	}
	return headerValue{tag: tagUint, bits: v}
}

// plainForm returns the form of v for comparison. It returns false if headers cannot have the type of v.
func plainForm(v any) (headerValue, bool) {
	f, ok := encodeForm(v)
	if !ok || f.tag != tagFloat {
		return f, ok
	}
	// Both bounds are powers of two and exact; inside them the conversion of a whole
	// number is exact too, so nothing is compared after rounding.
	switch x := math.Float64frombits(f.bits); {
	case x != math.Trunc(x): // it has a fraction, or is not a number
	case x >= -1<<63 && x < 1<<63:
		return intForm(int64(x)), true
	case x >= 1<<63 && x < 1<<64:
		return uintForm(uint64(x)), true
	}
	return f, true
}

// equal compares two values in plain form. Not-a-number equals nothing, itself included.
func (a headerValue) equal(b headerValue) bool {
	if a.tag != b.tag {
		return false
	}
	if a.tag == tagFloat {
		return math.Float64frombits(a.bits) == math.Float64frombits(b.bits)
	}
	return a.bits == b.bits && a.nsec == b.nsec && a.text == b.text && bytes.Equal(a.raw, b.raw)
}

// spells reports whether a is a string, and b has the same bytes.
func (a headerValue) spells(b headerValue) bool {
	return a.tag == tagString && b.tag == tagBytes && a.text == string(b.raw)
}

// wholeNumber converts a number, or the text of one, to an integer from 0 to most. Anything else is 0.
func wholeNumber(v any, most int64) int64 {
	var x float64
	switch f, _ := encodeForm(v); f.tag {
	case tagInt:
		return min(max(int64(f.bits), 0), most)
	case tagUint:
		return most
	case tagFloat:
		x = math.Float64frombits(f.bits)
	case tagString, tagBytes:
		x, _ = strconv.ParseFloat(f.text+string(f.raw), 64) // 0 if it is no number
	}
	if x >= 1 {
		return int64(min(x, float64(most)))
	}
	return 0
}

// headerValueSize is the number of bytes that v takes encoded, with its tag.
func headerValueSize(v any) (int, bool) {
	f, ok := encodeForm(v)
	switch f.tag {
	case tagInt:
		return 1 + wire.UvarintLen(f.bits<<1^uint64(int64(f.bits)>>63)), ok
	case tagUint:
		return 1 + wire.UvarintLen(f.bits), ok
	case tagFloat:
		return 9, ok
	case tagString:
		return 1 + wire.UvarintLen(uint64(len(f.text))) + len(f.text), ok
	case tagBytes:
		return 1 + wire.UvarintLen(uint64(len(f.raw))) + len(f.raw), ok
	case tagTime:
		return 1 + wire.UvarintLen(f.bits<<1^uint64(int64(f.bits)>>63)) + wire.UvarintLen(uint64(f.nsec)), ok
	}
	return 1, ok
}

// HeadersSize returns how many bytes AppendHeaders appends for h.
func HeadersSize(h map[string]any) int {
	if len(h) == 0 {
		return 0
	}
	n := 1 + wire.UvarintLen(uint64(len(h)))
	var buf [MaxHeaders]string
	for _, name := range sortedNames(buf[:0], h) {
		size, _ := headerValueSize(h[name])
		n += wire.UvarintLen(uint64(len(name))) + len(name) + size
	}
	return n
}

// CloneHeaders copies h and the values in it.
func CloneHeaders(h map[string]any) map[string]any {
	h = maps.Clone(h)
	var buf [MaxHeaders]string
	for _, name := range sortedNames(buf[:0], h) {
		if b, ok := h[name].([]byte); ok {
			h[name] = bytes.Clone(b)
		}
	}
	return h
}

// AppendHeaders appends h, which has passed ValidateHeaderSet. Equal headers have equal encodings.
func AppendHeaders(dst []byte, h map[string]any) []byte {
	if len(h) == 0 {
		return dst
	}
	dst = append(dst, headersVersion)
	dst = wire.AppendUvarint(dst, uint64(len(h)))
	var buf [MaxHeaders]string
	for _, name := range sortedNames(buf[:0], h) {
		f, ok := encodeForm(h[name])
		invariant.Check(ok, "a header to encode is of no header type")
		dst = append(wire.AppendString(dst, name), f.tag)
		switch f.tag {
		case tagInt:
			dst = wire.AppendVarint(dst, int64(f.bits))
		case tagUint:
			dst = wire.AppendUvarint(dst, f.bits)
		case tagFloat:
			dst = wire.AppendUint64(dst, f.bits)
		case tagString:
			dst = wire.AppendString(dst, f.text)
		case tagBytes:
			dst = wire.AppendBytes(dst, f.raw)
		case tagTime:
			dst = wire.AppendVarint(dst, int64(f.bits))
			dst = wire.AppendUvarint(dst, uint64(f.nsec))
		}
	}
	return dst
}

// DecodeHeaders decodes all of b, which AppendHeaders wrote. The result shares no memory with b, and is nil if there are no headers. It is
// within the limits of headers, except that values may be nil as in criteria. Anything else is wire.ErrMalformed.
func DecodeHeaders(b []byte) (map[string]any, error) {
	if len(b) == 0 {
		return nil, nil
	}
	if len(b) > MaxHeaderBytes {
		return nil, errtext.Errorf("headers of %d bytes: %w", len(b), wire.ErrMalformed)
	}
	r := wire.NewReader(b)
	version, n := r.Byte(), r.Count(3)
	if version != headersVersion || n == 0 || n > MaxHeaders {
		return nil, errtext.Errorf("headers: %w", wire.ErrMalformed)
	}
	h, last := make(map[string]any, n), ""
	for range n {
		name := r.String()
		if name <= last || ValidateName("", name) != nil {
			r.Fail()
		}
		h[name] = decodeHeaderValue(&r)
		last = name
	}
	if r.Done() != nil {
		return nil, errtext.Errorf("headers: %w", wire.ErrMalformed)
	}
	return h, nil
}

func decodeHeaderValue(r *wire.Reader) any {
	switch r.Byte() {
	case tagNil:
		return nil
	case tagFalse:
		return false
	case tagTrue:
		return true
	case tagInt:
		return r.Varint()
	case tagUint:
		v := r.Uvarint()
		if v <= math.MaxInt64 {
			r.Fail()
		}
		return v
	case tagFloat:
		return r.Float64()
	case tagString:
		return r.String()
	case tagBytes:
		return append([]byte{}, r.Bytes()...)
	case tagTime:
		sec, nsec := r.Varint(), r.Uvarint()
		if nsec >= uint64(time.Second) {
			r.Fail()
			return nil
		}
		return time.Unix(sec, int64(nsec)).UTC()
	}
	r.Fail()
	return nil
}

// matchHeader is the name of the criterion that holds the mode, and is not compared with anything.
const matchHeader = "x-match"

// matchMode says how the criteria of a binding combine.
type matchMode struct {
	any   bool // one criterion is enough; else all must hold
	withX bool // criteria whose name starts with "x-" count too
}

func parseMatchMode(v any) (matchMode, bool) {
	switch v {
	case "all":
		return matchMode{}, true
	case "any":
		return matchMode{any: true}, true
	case "all-with-x":
		return matchMode{withX: true}, true
	case "any-with-x":
		return matchMode{any: true, withX: true}, true
	}
	return matchMode{}, false
}
