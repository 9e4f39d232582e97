package backend

import (
	"bytes"
	"encoding"
	"encoding/json"
	"fmt"
	"reflect"
	"slices"
)

// Marshal is json.Marshal for the arguments or the result of a job. It refuses a struct of which JSON would keep nothing.
func Marshal(v any) ([]byte, error) {
	encoded, err := json.Marshal(v)
	if err != nil {
		return nil, err
	}
	return unlessOpaque(v, encoded)
}

// EncodeValue is Marshal for a step's value or a signal. It leaves <, > and & as they are: their escapes would take six bytes each of the
// limit, and make a timeline hard to read.
func EncodeValue(v any) ([]byte, error) {
	var text bytes.Buffer
	encoder := json.NewEncoder(&text)
	encoder.SetEscapeHTML(false)
	if err := encoder.Encode(v); err != nil {
		return nil, err
	}
	return unlessOpaque(v, bytes.TrimSuffix(text.Bytes(), []byte("\n")))
}

// unlessOpaque returns encoded, which is the JSON of v, or an error if v is or holds an opaque struct. Within v such a struct is accepted
// while it is zero, as a mutex is, since nothing is lost then.
func unlessOpaque(v any, encoded []byte) ([]byte, error) {
	if !bytes.Contains(encoded, []byte("{}")) {
		return encoded, nil
	}
	value := reflect.ValueOf(v)
	var opaque reflect.Type
	if top := reflect.Indirect(value); top.Kind() == reflect.Struct && !encodesItself(top) && isOpaque(top.Type()) {
		opaque = top.Type()
	} else {
		search := fieldSearch{onlyOpaque: true}
		opaque, _ = search.in(value)
	}
	if opaque == nil {
		return encoded, nil
	}
	return nil, fmt.Errorf("%v has no exported field, so JSON would store it as {}: export its fields, or give it a MarshalJSON method "+
		"with a value receiver (see CHANGELOG.md)", opaque)
}

// isOpaque reports whether a struct has fields with data, and none of them is exported.
func isOpaque(t reflect.Type) bool {
	fields := slices.DeleteFunc(reflect.VisibleFields(t), promotes)
	return !slices.ContainsFunc(fields, reflect.StructField.IsExported) && slices.ContainsFunc(fields, holdsData)
}

// promotes reports whether JSON encodes the fields of f in its place.
func promotes(f reflect.StructField) bool {
	t := f.Type
	if t.Kind() == reflect.Pointer {
		t = t.Elem()
	}
	return f.Anonymous && t.Kind() == reflect.Struct && f.Tag.Get("json") == ""
}

// holdsData reports whether a user may expect f to be stored.
func holdsData(f reflect.StructField) bool {
	ofProtobuf := f.Tag.Get("protogen") != "" || f.Name == "sizeCache" || f.Name == "unknownFields"
	return f.Name != "_" && f.Tag.Get("json") != "-" && !ofProtobuf
}

// LostField returns the name of an unexported field in v that has a value, or "".
func LostField(v any) string {
	var search fieldSearch
	if in, field := search.in(reflect.ValueOf(v)); in != nil {
		return in.String() + "." + field
	}
	return ""
}

// fieldSearch looks for an unexported field that has a value.
type fieldSearch struct {
	onlyOpaque bool // only the fields of opaque structs count
	// seen has the pointers, maps and slices that the search has entered. Even a value that JSON has encoded can have a cycle, in a
	// shadowed field.
	seen map[reference]bool
}

type reference struct {
	typ     reflect.Type
	address uintptr
}

// enter records v, and returns false if the search has been there before.
func (s *fieldSearch) enter(v reflect.Value) bool {
	if kind := v.Kind(); kind != reflect.Pointer && kind != reflect.Map && kind != reflect.Slice {
		return true
	}
	if s.seen == nil {
		s.seen = map[reference]bool{}
	}
	ref := reference{typ: v.Type(), address: v.Pointer()}
	first := !s.seen[ref]
	s.seen[ref] = true
	return first
}

// in returns the first such field in v with its struct, or a nil type.
func (s *fieldSearch) in(v reflect.Value) (_ reflect.Type, field string) {
	if !v.IsValid() || v.IsZero() || encodesItself(v) || !s.enter(v) {
		return nil, ""
	}
	//exhaustive:ignore
	switch v.Kind() {
	case reflect.Pointer, reflect.Interface:
		return s.in(v.Elem())
	case reflect.Slice, reflect.Array, reflect.Map:
		if v.Type().Elem().Kind() == reflect.Uint8 {
			break
		}
		for _, element := range v.Seq2() {
			if t, field := s.in(element); t != nil {
				return t, field
			}
		}
	case reflect.Struct:
		return s.inStruct(v, v.Type())
	}
	return nil, ""
}

// inStruct is in for a struct that is outer, or is embedded in it.
func (s *fieldSearch) inStruct(v reflect.Value, outer reflect.Type) (_ reflect.Type, field string) {
	for f, value := range v.Fields() {
		var t reflect.Type
		switch {
		case !holdsData(f) || value.IsZero():
		case promotes(f):
			if s.enter(value) {
				t, field = s.inStruct(reflect.Indirect(value), outer)
			}
		case f.IsExported(), f.Anonymous && reflect.Indirect(value).Kind() == reflect.Struct:
			t, field = s.in(value)
		case !s.onlyOpaque || isOpaque(outer):
			return v.Type(), f.Name
		}
		if t != nil {
			return t, field
		}
	}
	return nil, ""
}

// encodesItself reports whether encoding/json leaves v to a method, which it finds on a pointer only if it can take the address.
func encodesItself(v reflect.Value) bool {
	t := v.Type()
	if v.CanAddr() && t.Kind() != reflect.Pointer && t.Kind() != reflect.Interface {
		t = reflect.PointerTo(t)
	}
	return t.Implements(reflect.TypeFor[json.Marshaler]()) || t.Implements(reflect.TypeFor[encoding.TextMarshaler]())
}
