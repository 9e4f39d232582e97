package frame

import (
	"iter"
	"math"

	"github.com/boursemq/bourse/internal/rabbitmq/amqpprop"
)

// MaxDepth limits the nesting of tables and arrays. The outermost table counts as one.
const MaxDepth = 32

// Table is an encoded field table without its length: a sequence of name, type and value. Nil is the empty table. A Table from
// Method.Decode or Properties.Parse is valid at all depths.
type Table []byte

// Value is a field of a table, or an element of an array.
type Value struct {
	// Type is one of RabbitMQ's letters, which differ from the specification's:
	//
	//	t bool    b int8    B uint8    s int16    u uint16    I int32    i uint32    l int64    f float32    d float64
	//	D decimal    T Unix seconds    S string    x bytes    A array    F table    V void    L int64, from Python's clients
	Type byte
	Data []byte // without the length that S, x, A and F have on the wire
}

const variable = -1

// width returns the number of bytes of a value, or variable. False means that there is no such type.
func width(typ byte) (int, bool) {
	switch typ {
	case 'V':
		return 0, true
	case 't', 'b', 'B':
		return 1, true
	case 's', 'u':
		return 2, true
	case 'I', 'i', 'f':
		return 4, true
	case 'D':
		return 5, true
	case 'l', 'L', 'd', 'T':
		return 8, true
	case 'S', 'x', 'A', 'F':
		return variable, true
	}
	return 0, false
}

// value reads a value. False means that it is cut short or of an unknown type.
func (c *cursor) value() (Value, bool) {
	v := Value{Type: byte(c.number(1))}
	n, known := width(v.Type)
	if n == variable {
		v.Data = c.sized(4)
	} else {
		v.Data = c.take(uint64(n))
	}
	return v, known && !c.short
}

// Validate checks t and everything in it.
func (t Table) Validate() error { return validate(t, true, 1) }

// validate checks a table, whose values are named, or an array.
func validate(b []byte, named bool, depth int) error {
	if depth > MaxDepth {
		return malformed("tables are nested more than %d deep", MaxDepth)
	}
	for c := (cursor{rest: b}); len(c.rest) > 0; {
		if named {
			c.sized(1)
		}
		v, ok := c.value()
		switch {
		case c.short:
			return malformed("a table ends within a field")
		case !ok:
			return malformed("unknown field type %q", v.Type)
		case v.Type == 'F' || v.Type == 'A':
			if err := validate(v.Data, v.Type == 'F', depth+1); err != nil {
				return err
			}
		}
	}
	return nil
}

// All iterates over the names and values in their order on the wire. A name may occur twice. It stops at a malformed field.
func (t Table) All() iter.Seq2[[]byte, Value] {
	return func(yield func([]byte, Value) bool) {
		for c := (cursor{rest: t}); len(c.rest) > 0; {
			name := c.sized(1)
			if v, ok := c.value(); !ok || !yield(name, v) {
				return
			}
		}
	}
}

// Get returns the first value with that name, or false and the zero Value.
func (t Table) Get(name string) (Value, bool) {
	for n, v := range t.All() {
		if string(n) == name {
			return v, true
		}
	}
	return Value{}, false
}

// With appends a field, as append does.
func (t Table) With(name string, v Value) Table { return v.appendTo(appendShort(t, name)) }

func (v Value) appendTo(dst []byte) []byte {
	dst = append(dst, v.Type)
	if n, _ := width(v.Type); n == variable {
		return appendLong(dst, v.Data)
	}
	return append(dst, v.Data...)
}

// Int returns the value of an integer of any width.
func (v Value) Int() (int64, bool) {
	switch v.Type {
	case 'B', 'u', 'i':
		return int64(amqpprop.Number(v.Data)), true
	case 'b', 's', 'I', 'l', 'L':
		unused := 64 - 8*len(v.Data)
		return int64(amqpprop.Number(v.Data)) << unused >> unused, true
	}
	return 0, false
}

// Float returns the value of a float of either width.
func (v Value) Float() (float64, bool) {
	switch v.Type {
	case 'f':
		return float64(math.Float32frombits(uint32(amqpprop.Number(v.Data)))), true
	case 'd':
		return math.Float64frombits(amqpprop.Number(v.Data)), true
	}
	return 0, false
}

// Seconds returns the value of a timestamp.
func (v Value) Seconds() (int64, bool) {
	if v.Type != 'T' {
		return 0, false
	}
	return int64(amqpprop.Number(v.Data)), true
}

// True reports whether v is the boolean true.
func (v Value) True() bool { return v.Type == 't' && amqpprop.Number(v.Data) != 0 }

// Text returns the value of a string, and "" for any other type.
func (v Value) Text() string {
	if v.Type != 'S' {
		return ""
	}
	return string(v.Data)
}

// Table returns the value of a table, and nil for any other type.
func (v Value) Table() Table {
	if v.Type != 'F' {
		return nil
	}
	return v.Data
}

// Elements iterates over an array. Any other type has no elements.
func (v Value) Elements() iter.Seq[Value] {
	return func(yield func(Value) bool) {
		for c := (cursor{rest: v.Data}); v.Type == 'A' && len(c.rest) > 0; {
			if e, ok := c.value(); !ok || !yield(e) {
				return
			}
		}
	}
}

// Bool returns a value of type t.
func Bool(b bool) Value {
	if b {
		return Value{'t', []byte{1}}
	}
	return Value{'t', []byte{0}}
}

// Int returns a value of type l.
func Int(n int64) Value { return Value{'l', appendNumber(nil, uint64(n), 8)} }

// Float returns a value of type d.
func Float(x float64) Value { return Value{'d', appendNumber(nil, math.Float64bits(x), 8)} }

// Time returns a value of type T.
func Time(unixSeconds int64) Value { return Value{'T', appendNumber(nil, uint64(unixSeconds), 8)} }

// Text returns a value of type S.
func Text(s string) Value { return Value{'S', []byte(s)} }

// Nested returns a value of type F.
func Nested(t Table) Value { return Value{'F', t} }

// Array returns a value of type A.
func Array(elements ...Value) Value {
	v := Value{Type: 'A'}
	for _, e := range elements {
		v.Data = e.appendTo(v.Data)
	}
	return v
}
