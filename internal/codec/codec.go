// Package codec encodes the arguments and results of calls between processes: from a client to its server, and from a node to one that
// stores a queue for it. Fields are encoded by name, so that either side may be of a later release. Errors keep their types.
package codec

import (
	"encoding/binary"
	"fmt"
	"reflect"
	"slices"
	"sync"
	"time"

	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/errtext"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/route"
	"github.com/boursemq/bourse/internal/wire"
)

// The encoding by name. encoding/gob is not meant for untrusted input, and JSON would lose the types of header values and mangle names that
// are not UTF-8. Neither reports an unknown field together with a bound on memory.
//
//	bool, numbers   1 byte; varint, uvarint, or 8 bytes for a float
//	string          length and bytes
//	slice           0 for nil, else the length plus 1; the elements. An array is a slice
//	pointer         whether it is set; the value
//	struct          number of exported fields that are not zero; for each its name, 4 bytes of length, its value
//	time.Time       varint seconds, uvarint nanoseconds; the zone is lost
//	headers, model.Position   length and bytes
//	model.Declaration         its index in DeclarationTypes; the value
//	error           a pointer to an ErrorValue

var (
	timeType        = reflect.TypeFor[time.Time]()
	positionType    = reflect.TypeFor[model.Position]()
	headersType     = reflect.TypeFor[map[string]any]()
	errorType       = reflect.TypeFor[error]()
	declarationType = reflect.TypeFor[model.Declaration]()

	// DeclarationTypes are the types behind a model.Declaration. Each keeps its index.
	DeclarationTypes = []reflect.Type{
		reflect.TypeFor[route.Exchange](), reflect.TypeFor[model.Settings](), reflect.TypeFor[route.Binding](),
		reflect.TypeFor[model.Schedule](),
	}
)

// structFields caches the exported fields of each struct type.
var structFields sync.Map

type field struct {
	name  string
	index int
}

func fieldsOf(t reflect.Type) []field {
	known, _ := structFields.Load(t)
	fields, ok := known.([]field)
	if !ok {
		for f := range t.Fields() {
			if f.IsExported() {
				fields = append(fields, field{f.Name, f.Index[0]})
			}
		}
		structFields.Store(t, fields)
	}
	return fields
}

// Append appends the encoding of v. Headers in v must be valid.
func Append[T any](dst []byte, v T) []byte { return appendValue(dst, reflect.ValueOf(&v).Elem()) }

func appendValue(dst []byte, v reflect.Value) []byte {
	switch v.Type() {
	case timeType:
		t, _ := reflect.TypeAssert[time.Time](v)
		return AppendTime(dst, t)
	case positionType:
		p, _ := reflect.TypeAssert[model.Position](v)
		return wire.AppendBytes(dst, p.AppendTo(nil))
	case headersType:
		h, _ := reflect.TypeAssert[map[string]any](v)
		return wire.AppendBytes(dst, EncodeHeaders(h))
	case errorType:
		err, _ := reflect.TypeAssert[error](v)
		return Append(dst, valueOfError(err))
	case declarationType:
		return appendValue(append(dst, byte(slices.Index(DeclarationTypes, v.Elem().Type()))), v.Elem())
	}
	switch kind := v.Kind(); {
	case kind == reflect.Bool:
		return wire.AppendBool(dst, v.Bool())
	case v.CanInt():
		return wire.AppendVarint(dst, v.Int())
	case v.CanUint():
		return wire.AppendUvarint(dst, v.Uint())
	case v.CanFloat():
		return wire.AppendFloat64(dst, v.Float())
	case kind == reflect.String:
		return wire.AppendString(dst, v.String())
	case kind == reflect.Struct:
		return appendStruct(dst, v)
	case kind != reflect.Array && v.IsNil():
		return append(dst, 0)
	case kind == reflect.Pointer:
		return appendValue(append(dst, 1), v.Elem())
	}
	dst = wire.AppendUvarint(dst, uint64(v.Len())+1)
	if isBytes(v.Type()) {
		return append(dst, v.Bytes()...)
	}
	for i := range v.Len() {
		dst = appendValue(dst, v.Index(i))
	}
	return dst
}

func isBytes(t reflect.Type) bool {
	return t.Kind() == reflect.Slice && t.Elem().Kind() == reflect.Uint8
}

func appendStruct(dst []byte, v reflect.Value) []byte {
	count := len(dst)
	dst = append(dst, 0)
	for _, f := range fieldsOf(v.Type()) {
		if value := v.Field(f.index); !value.IsZero() {
			dst = append(wire.AppendString(dst, f.name), 0, 0, 0, 0)
			start := len(dst)
			dst = appendValue(dst, value)
			binary.LittleEndian.PutUint32(dst[start-4:], uint32(len(dst)-start))
			dst[count]++
		}
	}
	return dst
}

// AppendTime appends t without its zone.
func AppendTime(dst []byte, t time.Time) []byte {
	return wire.AppendUvarint(wire.AppendVarint(dst, t.Unix()), uint64(t.Nanosecond()))
}

// DecodeTime reads what AppendTime wrote.
func DecodeTime(r *wire.Reader) time.Time {
	if t := time.Unix(r.Varint(), int64(r.Uvarint()%uint64(time.Second))); !t.IsZero() {
		return t
	}
	return time.Time{}
}

const (
	maxDepth = 32
	// A request may take this multiple of its size in memory. The largest legitimate ratio is that of a queue with only a short name.
	maxExpansion = 48
)

// decoder holds the limits of one call of Read or DecodeArguments.
type decoder struct {
	strict  bool // unknown fields are reported
	room    int  // if strict, the bytes that may still be allocated
	depth   int
	unknown string // the first unknown field
}

// Read decodes a value that a server sent, or a Hello, and skips the fields that it does not know.
func Read[T any](r *wire.Reader) (v T, err error) {
	new(decoder).value(r, reflect.ValueOf(&v).Elem())
	return v, r.Err()
}

// DecodeArguments decodes the arguments of a call. The error matches ErrUnsupported if they are from a newer release.
func DecodeArguments[T any](b []byte) (v T, err error) {
	r, d := wire.NewReader(b), decoder{strict: true, room: 64<<10 + maxExpansion*min(len(b), 4<<20) + len(b)}
	d.value(&r, reflect.ValueOf(&v).Elem())
	err = r.Done()
	if err == nil && d.unknown != "" {
		err = errtext.Errorf("%w: the server does not know %s; upgrade it", backend.ErrUnsupported, d.unknown)
	}
	return v, err
}

// allocates reports whether n values of type t fit into the limit, and fails r otherwise.
func (d *decoder) allocates(r *wire.Reader, t reflect.Type, n int) bool {
	bytes := int64(n) * int64(t.Size())
	if d.strict && bytes > int64(d.room) {
		r.Fail()
	}
	d.room -= int(min(bytes, int64(d.room)))
	return r.Err() == nil
}

func (d *decoder) value(r *wire.Reader, v reflect.Value) {
	d.depth++
	if d.depth > maxDepth {
		r.Fail()
	} else if !d.special(r, v) {
		d.plain(r, v)
	}
	d.depth--
}

// special decodes the types that are not encoded by their kind.
func (d *decoder) special(r *wire.Reader, v reflect.Value) bool {
	switch v.Type() {
	case timeType:
		v.Set(reflect.ValueOf(DecodeTime(r)))
	case positionType:
		var p model.Position
		if p.UnmarshalBinary(r.Bytes()) != nil {
			r.Fail()
		}
		v.Set(reflect.ValueOf(p))
	case headersType:
		v.Set(reflect.ValueOf(DecodeHeaders(r)))
	case errorType:
		var e *ErrorValue
		d.value(r, reflect.ValueOf(&e).Elem())
		if e != nil {
			v.Set(reflect.ValueOf(e.restore()))
		}
	case declarationType:
		if i := int(r.Byte()); i < len(DeclarationTypes) && d.allocates(r, DeclarationTypes[i], 1) {
			inner := reflect.New(DeclarationTypes[i]).Elem()
			d.value(r, inner)
			v.Set(inner)
		} else {
			r.Fail()
		}
	default:
		return false
	}
	return true
}

func (d *decoder) plain(r *wire.Reader, v reflect.Value) {
	switch kind := v.Kind(); {
	case kind == reflect.Bool:
		v.SetBool(r.Bool())
	case v.CanInt():
		n := r.Varint()
		v.SetInt(n)
		if v.OverflowInt(n) {
			r.Fail()
		}
	case v.CanUint():
		n := r.Uvarint()
		v.SetUint(n)
		if v.OverflowUint(n) {
			r.Fail()
		}
	case v.CanFloat():
		v.SetFloat(r.Float64())
	case kind == reflect.String:
		v.SetString(r.String())
	case kind == reflect.Struct:
		d.fields(r, v)
	case kind == reflect.Pointer:
		if r.Bool() && d.allocates(r, v.Type().Elem(), 1) {
			v.Set(reflect.New(v.Type().Elem()))
			d.value(r, v.Elem())
		}
	default:
		d.elements(r, v)
	}
}

func (d *decoder) elements(r *wire.Reader, v reflect.Value) {
	length := r.Uvarint()
	if length == 0 {
		return
	}
	n := int(min(length-1, uint64(r.Len())))
	switch {
	case uint64(n) != length-1 || v.Kind() == reflect.Array && n != v.Len():
		r.Fail()
		return
	case isBytes(v.Type()):
		v.SetBytes(r.Fixed(n))
		return
	case v.Kind() == reflect.Slice && d.allocates(r, v.Type().Elem(), n):
		v.Set(reflect.MakeSlice(v.Type(), n, n))
	}
	for i := 0; i < n && r.Err() == nil; i++ {
		d.value(r, v.Index(i))
	}
}

func (d *decoder) fields(r *wire.Reader, v reflect.Value) {
	fields := fieldsOf(v.Type())
	for range r.Byte() {
		name := r.Bytes()
		inner := wire.NewReader(r.Fixed(int(int32(r.Uint32()))))
		i := slices.IndexFunc(fields, func(f field) bool { return f.name == string(name) })
		switch {
		case r.Err() != nil:
			return
		case i >= 0:
			d.value(&inner, v.Field(fields[i].index))
			if inner.Done() != nil {
				r.Fail()
			}
		case d.strict && d.unknown == "":
			d.unknown = fmt.Sprintf("the field %.64q of %s", name, v.Type().Name())
		}
	}
}

// EncodeHeaders encodes valid headers.
func EncodeHeaders(h map[string]any) []byte {
	if len(h) == 0 {
		return nil
	}
	return route.AppendHeaders(nil, h)
}

// DecodeHeaders reads the result of EncodeHeaders, preceded by its length.
func DecodeHeaders(r *wire.Reader) map[string]any {
	b := r.Bytes()
	if len(b) == 0 {
		return nil
	}
	if len(b) <= route.MaxHeaderBytes {
		if h, err := route.DecodeHeaders(b); err == nil {
			return h
		}
	}
	r.Fail()
	return nil
}
